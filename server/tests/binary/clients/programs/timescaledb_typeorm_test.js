// Timescale's TypeScript library on TypeORM: a hypertable, stacked continuous aggregates, buckets and candlesticks.
/* oxlint-disable no-extraneous-class -- TypeORM takes classes, which get their columns from decorators. */

const assert = require("node:assert/strict");
const timescale = require("@timescaledb/typeorm");
const { Column, DataSource, Entity, PrimaryColumn } = require("typeorm");
const { steps } = require("./steps");

// Applies decorators as TypeScript's compiler does.
function decorated(entity, properties, ...decorators) {
  for (const [name, decorator] of Object.entries(properties)) decorator(entity.prototype, name);
  return Reflect.decorate(decorators, entity);
}

const refresh_policy = { start_offset: "30 days", end_offset: "1 day", schedule_interval: "1 day" };
const compression = {
  compress: true,
  compress_orderby: "time",
  compress_segmentby: "symbol",
  policy: { schedule_interval: "100 years" },
};
const decimal = () => Column({ type: "decimal", precision: 10, scale: 2 });
const Trade = decorated(
  class Trade {},
  { symbol: PrimaryColumn({ type: "varchar" }), time: timescale.TimeColumn(), price: decimal(), volume: decimal() },
  Entity("trades"),
  timescale.Hypertable({ compression }),
);
const Hourly = decorated(
  class Hourly {},
  { bucket: timescale.BucketColumn({ source_column: "time" }), trades: timescale.AggregateColumn({ type: "count" }) },
  timescale.ContinuousAggregate(Trade, { name: "hourly", bucket_interval: "1 hour", refresh_policy }),
);
const Daily = decorated(
  class Daily {},
  {
    bucket: timescale.BucketColumn({ source_column: "bucket" }),
    total: timescale.RollupColumn({ type: "sum", source_column: "trades" }),
  },
  timescale.Rollup(Hourly, { name: "daily", bucket_interval: "1 day", refresh_policy }),
);
const source = new DataSource({ type: "postgres", entities: [Trade, Hourly, Daily] });
const trades = () => source.getRepository(Trade);
const at = (minutes) => new Date(Date.UTC(2024, 0, 1, 0, minutes));
const timeRange = { start: at(0), end: at(120) };

steps({
  synchronize: async () => (await source.initialize()).synchronize(),
  migrate: () => source.runMigrations(),
  save: () => trades().save([10, 30, 20].map((price, n) => ({ symbol: "A", time: at(40 * n), price, volume: 2 }))),
  buckets: async () => {
    const metrics = [
      { type: "count", alias: "count" },
      { type: "distinct_count", column: "symbol", alias: "symbols" },
    ];
    const buckets = await trades().getTimeBucket({
      timeRange,
      bucket: { interval: "1 hour", metrics },
      where: { symbol: "A" },
    });
    assert.deepEqual(
      buckets.map((of) => [of.interval, of.count, of.symbols].join()),
      ["2024-01-01T01:00:00Z,1,1", "2024-01-01T00:00:00Z,2,1"],
    );
  },
  candlesticks: async () => {
    const config = { price_column: "price", volume_column: "volume", bucket_interval: "1 day" };
    const [{ open, high, low, close, volume, vwap }] = await trades().getCandlesticks({ timeRange, config });
    assert.deepEqual([open, high, low, close, volume, vwap], [10, 30, 10, 20, 6, 20]);
  },
  rollup: async () => {
    for (const view of ["hourly", "daily"])
      await source.query(`CALL refresh_continuous_aggregate('${view}', NULL, NULL)`);
    assert.deepEqual(
      (await source.getRepository(Daily).find()).map((day) => day.total),
      ["3"],
    );
  },
  compression: async () => {
    await source.query("SELECT compress_chunk(chunk) FROM show_chunks('trades') chunk");
    const { total_chunks, compressed_chunks } = await trades().getCompressionStats();
    assert.deepEqual([total_chunks, compressed_chunks], [1, 1]);
  },
}).then(() => source.destroy());
