-- The peers' table of TSBS. `bench` has the rows, the queries, and Meridian's table.
--: schema @duckdb
CREATE TABLE cpu (
  time timestamp with time zone, hostname text, region text, datacenter text, rack text, os text, arch text, team text,
  service text, service_version text, service_environment text, usage_user double, usage_system double,
  usage_idle double, usage_nice double, usage_iowait double, usage_irq double, usage_softirq double, usage_steal double,
  usage_guest double, usage_guest_nice double)
--: schema @clickhouse
CREATE TABLE cpu (
  time DateTime64(6, 'UTC') CODEC(DoubleDelta, ZSTD), hostname LowCardinality(String), region LowCardinality(String),
  datacenter LowCardinality(String), rack LowCardinality(String), os LowCardinality(String),
  arch LowCardinality(String), team LowCardinality(String), service LowCardinality(String),
  service_version LowCardinality(String), service_environment LowCardinality(String),
  usage_user Float64 CODEC(Gorilla, ZSTD), usage_system Float64 CODEC(Gorilla, ZSTD),
  usage_idle Float64 CODEC(Gorilla, ZSTD), usage_nice Float64 CODEC(Gorilla, ZSTD),
  usage_iowait Float64 CODEC(Gorilla, ZSTD), usage_irq Float64 CODEC(Gorilla, ZSTD),
  usage_softirq Float64 CODEC(Gorilla, ZSTD), usage_steal Float64 CODEC(Gorilla, ZSTD),
  usage_guest Float64 CODEC(Gorilla, ZSTD), usage_guest_nice Float64 CODEC(Gorilla, ZSTD))
ENGINE = MergeTree ORDER BY (hostname, time)
--: loaded @duckdb
CREATE TABLE sorted AS SELECT * FROM cpu ORDER BY hostname, time;

DROP TABLE cpu;

ALTER TABLE sorted RENAME TO cpu;

CHECKPOINT
--: loaded @clickhouse
OPTIMIZE TABLE cpu FINAL
