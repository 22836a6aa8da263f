# Rails: the tasks db:*, a schema that survives its dump, fixtures, and Active Record's queries.
require_relative "steps"
require "rails"
require "active_record/railtie"
require "active_record/fixtures"
require "rake"

write "config/database.yml", "development: {adapter: postgresql, database: #{ENV['PGDATABASE']}_rails}"
write "db/migrate/1_create_sites.rb", <<~RUBY
  class CreateSites < ActiveRecord::Migration[6.1]
    def change
      enable_extension "pgcrypto"
      create_table :sites, comment: "places" do |t|
        t.string :name, limit: 30, null: false, default: "new", comment: "as on the door", index: { unique: true }
        t.jsonb :about, default: {}, index: { using: :gin }
        t.json :note
        t.text :tags, array: true, default: []
        t.inet :net
        t.tstzrange :rented
        t.interval :pause, default: "PT1H"
        t.integer :lock_version, :readings_count, default: 0
        t.string :size, default: "1"
        t.timestamps default: -> { "CURRENT_TIMESTAMP" }
        t.index "lower(name)", name: "lower_name"
      end
      create_table :readings, id: :uuid do |t|
        t.references :site, foreign_key: { on_delete: :cascade }
        t.datetime :time, precision: 3
        t.decimal :value, precision: 8, scale: 2, default: -1.5
        t.index %i[site_id time], order: { time: :desc }, where: "value > 1", name: "recent"
        t.check_constraint "value < 100", name: "small"
      end
      create_table(:tags) { |t| t.string :word, index: { opclass: :varchar_pattern_ops } }
    end
  end
RUBY
write "db/migrate/2_change_sites.rb", <<~RUBY
  class ChangeSites < ActiveRecord::Migration[6.1]
    disable_ddl_transaction!
    def change
      rename_table :tags, :labels
      create_join_table :sites, :labels
      rename_column :sites, :net, :address
      change_column_null :sites, :size, false, "0"
      change_column_default :sites, :size, from: "1", to: nil
      up_only { change_column :sites, :size, :integer, using: "size::integer", default: 1 }
      add_index :sites, :size, algorithm: :concurrently
      add_foreign_key :labels_sites, :sites, validate: false
      up_only { validate_foreign_key :labels_sites, :sites }
    end
  end
RUBY
write "fixtures/readings.yml", "first: {site: attic, value: 2}"
write "fixtures/sites.yml", "attic: {name: attic}"

class Plant < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.logger = Logger.new(nil)
end
ENV["VERBOSE"] = "false"
ActiveRecord::Migration.verbose = false
Plant.load_tasks
Plant.initialize!

def rake(name)
  Rake::Task.tasks.each(&:reenable)
  step(name) { Rake::Task[name].invoke && "done" }
end

# Only Meridian has the extension timescaledb.
def schema = File.read("db/schema.rb").lines.grep_v(/^#|timescaledb/).join

%w[db:create db:migrate].each { |name| rake name }
step("schema") { $migrated = schema }
%w[db:migrate db:rollback db:migrate db:drop db:create db:schema:load db:schema:dump].each { |name| rake name }
step("unchanged") { schema == $migrated or raise schema }

class Site < ActiveRecord::Base
  attribute :pause, :interval
  has_many :readings
  has_and_belongs_to_many :labels
end

class Reading < ActiveRecord::Base
  belongs_to :site, counter_cache: true, touch: true
end

class Label < ActiveRecord::Base; end

start = Time.utc(2024)
step("fixtures") { ActiveRecord::FixtureSet.create_fixtures("fixtures", %w[readings sites]) && Reading.first.site.name }
step("create") do
  site = Site.create!(name: "roof", about: { a: 1 }, note: [1], tags: %w[x y], address: "10.0.0.1", rented: start...start + 60)
  3.times { |n| site.readings.create!(time: start + n * 50_000, value: n * 1.5) }
  site.labels.create!(word: "wet")
  site.reload.attributes.except("id", "created_at", "updated_at")
end
step("eager") { Site.eager_load(:readings, :labels).where(labels: { word: "wet" }).limit(1).map { |s| s.readings.size } }
step("missing") { Site.where.missing(:labels).pluck(:name) }
step("groups") { Reading.where(time: start..).group("time::date").order(Arel.sql("time::date")).average(:value) }
step("json") { Site.where("about @> ? AND ? = ANY (tags)", { a: 1 }.to_json, "x").pluck(:name) }
step("batches") { Reading.in_batches(of: 2).sum { |batch| batch.update_all("value = value + 1") } }
step("upsert") { Site.upsert_all([{ name: "roof", size: 4 }], unique_by: :name, returning: %w[size]).rows }
step("race") { Site.create_or_find_by!(name: "roof").size }
step("lock") { Site.find_by(name: "roof").then { |site| site.with_lock { site.increment!(:size).size } } }
step("stale") { [Site.first, Site.first].then { |a, b| a.update!(size: 8) && raised { b.update!(size: 9) } } }
step("foreign") { raised { Reading.insert_all!([{ site_id: 0 }]) } }
step("long") { raised { Site.create!(name: "x" * 31) } }
step("case") { Class.new(Site) { validates :name, uniqueness: { case_sensitive: false }; def self.name = "Site" }.new(name: "ROOF").valid? }
step("cache key") { Site.all.cache_key_with_version.split("-")[2] }
step("explain") { Site.where(size: 1).explain.include?("sites") }
step("joined") { Reading.joins(:site).where(sites: { name: "roof" }).delete_all }
%w[db:schema:cache:dump db:truncate_all].each { |name| rake name }
step("empty") { Site.count }
rake "db:drop"
