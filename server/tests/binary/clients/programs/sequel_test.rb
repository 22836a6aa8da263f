# Sequel: migrations up, again and down, the schema dumper, datasets and models.
require_relative "steps"
require "sequel"

Sequel.extension :migration, :pg_array_ops, :pg_json_ops, :pg_range_ops
DB = Sequel.postgres(ENV["PGDATABASE"], port: ENV["PGPORT"])
DB.extension :pg_array, :pg_json, :pg_range, :pg_enum, :pg_inet, :schema_dumper, :date_arithmetic
write "changes/1_sites.rb", <<~RUBY
  Sequel.migration do
    change do
      create_enum :mood, %w[calm wild]
      create_table :sites do
        primary_key :id
        String :name, size: 30, null: false, unique: true
        foreign_key :parent_id, :sites
        mood :mood, default: "calm"
        jsonb :about, default: "{}"
        column :tags, "text[]"
        int4range :floors
        Date :opened, default: Sequel::CURRENT_DATE
        constraint(:named) { char_length(name) > 1 }
      end
      create_table :readings do
        foreign_key :site_id, :sites, on_delete: :cascade, deferrable: true
        Time :time
        BigDecimal :value, size: [8, 2], default: 0
        primary_key %i[site_id time]
        index :value, where: { site_id: 1 }
      end
    end
  end
RUBY
write "changes/2_sizes.rb", <<~RUBY
  Sequel.migration do
    change do
      alter_table(:sites) { add_column :area, Integer, default: 1; add_index %i[area name] }
      rename_column :sites, :area, :size
      create_view :names, DB[:sites].select(:name)
    end
  end
RUBY
step("migrate") { Sequel::Migrator.run(DB, "changes") }
step("again") { Sequel::Migrator.is_current?(DB, "changes") }
step("dump") { DB.dump_schema_migration(same_db: true) }
step("schema") { DB.schema(:sites).map { |name, column| [name, column.except(:oid, :ruby_default, :callable_default)] } }
step("checks") { DB.check_constraints(:sites) }
step("references") { DB.foreign_key_list(:sites, reverse: true).sort_by { |key| key[:name] } }
step("lists") { [DB.tables.sort, DB.views, DB.primary_key(:sites), DB.primary_key_sequence(:sites)] }

class Site < Sequel::Model
  plugin :pg_auto_constraint_validations
  plugin :rcte_tree
  one_to_many :readings, order: :time, limit: 2
end

class Reading < Sequel::Model; end

sites, readings, start = DB[:sites].order(:id), DB[:readings], Time.utc(2024)
about = Sequel.pg_jsonb_op(:about)
step("create") { Site.create(name: "roof", about: { "a" => [1, 2] }, tags: %w[x], floors: 1..3).add_child(name: "attic").id }
step("import") { readings.import(%i[site_id time value], (1..3).map { |n| [1, start + n * 50_000, n] }, return: :primary_key) }
step("copy in") { DB.copy_into(:readings, format: :csv, data: "2,2024-01-01,9\n") }
step("copy out") { DB.copy_table(readings.order(:value), format: :csv) }
step("tree") { Site[1].descendants.map(&:name) }
step("eager") { Site.order(:id).eager(:readings).all.map { |site| site.readings.map(&:value) } }
step("graph") { Site.eager_graph_with_options(:readings, limit_strategy: true).all.sum { |site| site.readings.size } }
step("validation") { raised { Site.create(name: "x") } }
step("json") { sites.where(about.has_key?("a")).get([about["a"].get_text(1).as(:b), about.path_exists("$.a[*] ? (@ > 1)").as(:c)]) }
step("array") { sites.where(Sequel.pg_array_op(:tags).contains(Sequel.pg_array(%w[x]))).select_map(:floors).map(&:to_range) }
step("dates") { readings.order(:time).select_map(Sequel.date_add(:time, months: 1, hours: 2).as(:later)) }
step("rollup") { readings.group(:site_id).group_rollup.order(:site_id).select_map([:site_id, Sequel.function(:sum, :value).as(:total)]) }
step("cursor") { readings.order(:value).use_cursor(rows_per_fetch: 2).map(:value) }
step("prepared") { sites.where(name: :$name).select(:id).prepare(:first, :by_name).call(name: "roof") }
step("conflict") { DB[:sites].insert_conflict(target: :name, update: { size: 7 }).returning(:size).insert(name: "roof") }
step("merge") { readings.merge_using(:sites, id: :site_id).merge_update(value: :size).merge }
step("sequence") { DB.reset_primary_key_sequence(:sites) }
step("locked") { DB[:sites].lock("SHARE") { sites.for_update.skip_locked.select_map(:name) } }
step("enum") { DB.add_enum_value(:mood, "odd", before: "wild") && DB.rename_enum_value(:mood, "calm", "still").then { sites.select_map(:mood) } }
step("down") { Sequel::Migrator.run(DB, "changes", target: 0) && DB.tables }
