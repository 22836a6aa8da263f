// postgres.js: templates, pipelines, savepoints, cursors, COPY, and a listener that loses its connection.
const { EventEmitter, once } = require("node:events");
const { Readable } = require("node:stream");
const { text } = require("node:stream/consumers");
const { pipeline } = require("node:stream/promises");
const postgres = require("postgres").default;
const { raised, steps } = require("./steps");

const sql = postgres({ max: 3 });
const events = new EventEmitter();
const after = async (event, work) => (await Promise.all([once(events, event), work()]))[0];
const row = (site) => ({ site, time: new Date(0), tags: ["a", 'b"c'], extra: { site } });
let listener;

steps({
  create: () =>
    sql`CREATE TABLE readings (id serial PRIMARY KEY, site text UNIQUE, time timestamptz, tags text[], extra jsonb)`,
  insert: () => sql`INSERT INTO readings ${sql([row("north"), row("south")])} RETURNING *`,
  update: () => sql`UPDATE readings SET ${sql({ tags: ["d"] })} WHERE site IN ${sql(["north", "west"])} RETURNING tags`,
  error: async () => (await raised(sql`INSERT INTO readings ${sql(row("north"))}`)).constraint_name,
  pipeline: () =>
    sql.begin((transaction) => [1, 2].map((id) => transaction`SELECT site FROM readings WHERE id = ${id}`)),
  savepoint: () =>
    sql.begin(async (transaction) => {
      await raised(transaction.savepoint((inner) => [inner`DELETE FROM readings`, inner`SELECT 1 / 0`]));
      return transaction`SELECT count(*) FROM readings`;
    }),
  cursor: async () => {
    const sizes = [];
    for await (const rows of sql`SELECT generate_series(1, 5)`.cursor(2)) sizes.push(rows.length);
    return sizes;
  },
  describe: async () =>
    (await sql`SELECT *, ROW(1) FROM readings`.describe()).columns.map((of) => [of.type, of.number]),
  copy: async () => {
    await pipeline(Readable.from(["east\n"]), await sql`COPY readings (site) FROM STDIN`.writable());
    return text(await sql`COPY (SELECT site FROM readings ORDER BY 1) TO STDOUT`.readable());
  },
  listen: async () => {
    listener = await sql.listen(
      "News.today",
      (payload) => events.emit("payload", payload),
      () => events.emit("listening"),
    );
    return after("payload", () => sql.notify("News.today", "hello"));
  },
  reconnect: async () => {
    await after("listening", () => sql`SELECT pg_terminate_backend(${listener.state.pid})`);
    return after("payload", () => sql.notify("News.today", "again"));
  },
  unlisten: () => listener.unlisten(),
}).then(() => sql.end());
