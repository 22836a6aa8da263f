# The transcript of a program: one line for each step, also after a step has failed.
require "fileutils"

def step(name)
  puts "#{name}: #{yield.then { |result| result.is_a?(String) ? result : result.inspect }}"
rescue StandardError => e
  puts "#{name}: FAILED #{e.message.inspect}"
end

# The class of the error that the block must raise.
def raised
  yield
rescue StandardError => e
  e.class
else
  raise "no error"
end

def write(path, text)
  FileUtils.mkdir_p(File.dirname(path))
  File.write(path, text)
end
