// Knex: migrations up, again and down, columnInfo, and the query builder.
const { raised, steps } = require("./steps");
const knex = require("knex")({ client: "pg", connection: {} });

const migrations = {
  first: {
    up: (db) =>
      db.schema
        .createTable("sites", (t) => {
          t.increments();
          t.string("name", 30).notNullable().unique().comment("as on the door");
          t.enu("state", ["open", "closed"]).defaultTo("open");
          t.enu("mood", ["calm", "wild"], { useNative: true, enumName: "mood" });
          t.json("about").defaultTo({});
          t.jsonb("extras");
          t.uuid("token").defaultTo(db.fn.uuid());
          t.specificType("ports", "int[]");
          t.string("size").defaultTo("1");
          t.timestamps(true, true);
        })
        .createTable("readings", (t) => {
          t.integer("site").references("sites.id").onDelete("CASCADE").deferrable("deferred");
          t.timestamp("time", { precision: 3 }).defaultTo(db.fn.now(3));
          t.decimal("value", 8, 2).checkBetween([0, 100]);
          t.primary(["site", "time"]);
          t.index("value", "high", { predicate: db.whereRaw("value > 9") });
        }),
    down: (db) => db.schema.dropTable("readings").dropTable("sites").raw("DROP TYPE mood"),
  },
  second: {
    up: (db) =>
      db.schema
        .alterTable("sites", (t) => {
          t.integer("size").notNullable().defaultTo(2).alter();
          t.renameColumn("token", "secret");
          t.setNullable("name");
          t.dropTimestamps();
        })
        .createTableLike("archive", "readings")
        .createView("names", (v) => (v.columns(["word"]), v.as(db("sites").select("name"))))
        .createMaterializedView("totals", (v) => v.as(db("readings").sum("value"))),
    down: (db) => db.schema.dropMaterializedView("totals").dropView("names").dropTable("archive"),
  },
};
const migrationSource = {
  getMigrations: async () => Object.keys(migrations),
  getMigrationName: (name) => name,
  getMigration: async (name) => migrations[name],
};
const sites = () => knex("sites").orderBy("name");
const readings = [1, 2, 3].map((n) => ({ site: 1, time: new Date(n * 1e12), value: n * 1.5 }));

steps({
  migrate: () => knex.migrate.latest({ migrationSource }),
  again: () => knex.migrate.latest({ migrationSource }),
  columns: async () => Object.entries(await knex("sites").columnInfo()).toSorted(),
  has: () => Promise.all([knex.schema.hasTable("archive"), knex.schema.hasColumn("sites", "token")]),
  insert: () =>
    knex("sites").insert(
      [
        { name: "roof", extras: { a: { b: 1 } } },
        { name: "cellar", ports: [1] },
      ],
      "id",
    ),
  batch: () => knex.batchInsert("readings", readings, 2).returning("value"),
  merge: () => knex("sites").insert({ name: "roof", size: 5 }).onConflict("name").merge(["size"]).returning("size"),
  extract: () => sites().jsonExtract("extras", "$.a.b", "b"),
  set: () => sites().jsonSet("extras", "$.a.b", "2", "changed"),
  remove: () => sites().jsonRemove("extras", "$.a", "changed"),
  path: () => sites().whereJsonPath("extras", "$.a.b", ">", 0).pluck("name"),
  superset: () => sites().whereJsonSupersetOf("extras", { a: {} }).pluck("name"),
  join: () => sites().leftJoin("readings", "site", "id").groupBy("id").select("name", "about").avg("value"),
  rank: () => knex("readings").rowNumber("n", "time", "site").orderBy("time", "desc", "last"),
  tuples: () =>
    sites()
      .whereIn(["name", "size"], [["roof", 5]])
      .pluck("id"),
  with: () => knex.withMaterialized("s", sites()).from("s").distinctOn("state").select("state"),
  update: () =>
    knex("readings")
      .update({ value: knex.ref("size") })
      .updateFrom("sites")
      .whereRaw("site = id"),
  refresh: () => knex.schema.refreshMaterializedView("totals").then(() => knex("totals")),
  lock: () =>
    knex.transaction((t) => t("sites").forUpdate().skipLocked().orderBy("id").first("name"), {
      isolationLevel: "repeatable read",
    }),
  savepoint: () =>
    knex.transaction(async (t) => (await raised(t.transaction((u) => u("sites").insert({ name: "roof" })))).code),
  using: () => knex("readings").del().using("sites").whereRaw("site = id").where("name", "roof"),
  truncate: () =>
    knex("archive")
      .truncate()
      .then(() => knex("names").orderBy("word")),
  rollback: () => knex.migrate.rollback({ migrationSource }, true),
}).finally(() => knex.destroy());
