// Drizzle: drizzle-kit's generate, migrate, push and pull, and the ORM's queries.
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const { raised, steps } = require("./steps");
const { asc, avg, count, desc, eq, gt, arrayContains, sql } = require("drizzle-orm");
const { drizzle } = require("drizzle-orm/node-postgres");

const SCHEMA = `
const { relations, sql } = require("drizzle-orm");
const p = require("drizzle-orm/pg-core");
const mood = p.pgEnum("mood", ["calm", "wild"]);
const sites = p.pgTable("sites", {
  id: p.integer().primaryKey().generatedAlwaysAsIdentity({ startWith: 10 }),
  name: p.varchar({ length: 30 }).notNull().unique().default("new"),
  mood: mood().default("calm"),
  about: p.jsonb().default({}),
  note: p.json(),
  tags: p.text().array(),
  token: p.uuid().defaultRandom(),
  size: p.integer().default(1),
}, (t) => [p.index("sizes").on(t.size.desc(), t.name)]);
const readings = p.pgTable("readings", {
  site: p.integer().notNull().references(() => sites.id, { onDelete: "cascade" }),
  time: p.timestamp({ withTimezone: true }).notNull().defaultNow(),
  value: p.numeric({ precision: 8, scale: 2 }),
  turn: p.serial(),
}, (t) => [p.primaryKey({ columns: [t.site, t.time] }), p.check("positive", sql\`value >= 0\`)]);
module.exports = {
  mood, sites, readings,
  ofSites: relations(sites, ({ many }) => ({ readings: many(readings) })),
  ofReadings: relations(readings, ({ one }) => ({ place: one(sites, { fields: [readings.site], references: [sites.id] }) })),
};`;
const CHANGED = SCHEMA.replace('"wild"', '"wild", "odd"')
  .replace("startWith: 10", "startWith: 10, increment: 5, minValue: 3")
  .replace("size: p.integer().default(1)", 'size: p.bigint({ mode: "number" }).notNull().default(2), net: p.inet()');
const { PGDATABASE, PGUSER, PGHOST, PGPORT } = process.env;
const url = `postgresql://${PGUSER}@${PGHOST}:${PGPORT}/${PGDATABASE}`;

// drizzle-kit also exits with 0 after some errors, which it then prints on stderr.
function kit(...line) {
  const { status, stdout, stderr } = spawnSync("node", ["node_modules/drizzle-kit/bin.cjs", ...line], {
    encoding: "utf8",
  });
  if (status !== 0 || stderr) throw new Error(stdout.slice(-300) + stderr.slice(0, 600));
  return stdout.match(/No changes detected|Changes applied|^(ALTER|CREATE|DROP) .*/gm);
}

fs.symlinkSync(process.env.NODE_PATH, "node_modules");
fs.writeFileSync("schema.js", SCHEMA);
fs.writeFileSync(
  "drizzle.config.json",
  JSON.stringify({ dialect: "postgresql", schema: "schema.js", dbCredentials: { url } }),
);
const schema = require(`${process.cwd()}/schema.js`);
const { sites, readings } = schema;
const db = drizzle(url, { schema });
const latest = db
  .select({ value: readings.value })
  .from(readings)
  .where(eq(readings.site, sites.id))
  .orderBy(desc(readings.time))
  .limit(1)
  .as("latest");
const high = db.$with("high").as(db.select().from(readings).where(gt(readings.value, "2")));

steps({
  generate: () => kit("generate"),
  migrate: () => kit("migrate"),
  again: () => kit("migrate"),
  unchanged: () => kit("push", "--verbose"),
  insert: () =>
    db
      .insert(sites)
      .values([{ name: "roof", tags: ["x"], note: { a: 1 } }, {}])
      .returning({ id: sites.id }),
  rows: async () =>
    (await db.insert(readings).values([1, 2, 3].map((n) => ({ site: 10, time: new Date(n * 1e12), value: n * 1.5 }))))
      .rowCount,
  nested: () =>
    db.query.sites.findMany({
      columns: { token: false },
      orderBy: asc(sites.id),
      with: {
        readings: { limit: 2, orderBy: desc(readings.time), with: { place: { columns: { name: true, note: true } } } },
      },
    }),
  groups: () =>
    db
      .select({ name: sites.name, n: count(readings.value), mean: avg(readings.value) })
      .from(sites)
      .leftJoin(readings, eq(readings.site, sites.id))
      .groupBy(sites.id)
      .orderBy(sites.id),
  lateral: () =>
    db
      .select({ value: latest.value })
      .from(sites)
      .leftJoinLateral(latest, sql`true`)
      .orderBy(sites.id),
  with: () => db.with(high).select({ n: count() }).from(high),
  prepared: () =>
    db
      .select({ id: sites.id })
      .from(sites)
      .where(arrayContains(sites.tags, ["x"]))
      .limit(sql.placeholder("n"))
      .prepare("tagged")
      .execute({ n: 1 }),
  upsert: () =>
    db
      .insert(sites)
      .values({ name: "roof" })
      .onConflictDoUpdate({ target: sites.name, set: { size: sql`${sites.size} + 1` } })
      .returning({ size: sites.size }),
  savepoint: () =>
    db.transaction(async (t) => (await raised(t.transaction((u) => u.insert(sites).values({})))).cause.code),
  push: () => (
    fs.writeFileSync("schema.js", CHANGED),
    db.delete(sites).then(() => kit("push", "--verbose", "--force"))
  ),
  "push again": () => kit("push", "--verbose"),
  pull: () => (kit("pull"), fs.readFileSync("drizzle/schema.ts", "utf8").split("\n").toSorted()),
}).finally(() => db.$client.end());
