// MikroORM: generated migrations, a comparison that must find nothing, the entity generator, and the unit of work.
const { raised, steps } = require("./steps");
const { EntityGenerator } = require("@mikro-orm/entity-generator");
const { Migrator } = require("@mikro-orm/migrations");
const { EntitySchema, LockMode, MikroORM, raw } = require("@mikro-orm/postgresql");

function open(more) {
  const id = { type: "number", primary: true };
  const entities = [
    { name: "Label", properties: { id, word: { type: "string", unique: true } } },
    {
      name: "Site",
      comment: "places",
      indexes: [{ properties: ["name", "size"] }],
      checks: [{ name: "positive", expression: "size >= 0" }],
      properties: {
        id,
        name: { type: "string", length: 30, unique: true, comment: "as on the door" },
        size: { type: "number", default: 1 },
        state: { enum: true, items: ["open", "closed"], default: "open" },
        mood: { enum: true, items: ["calm", "wild"], nativeEnumName: "mood", nullable: true },
        about: { type: "json", nullable: true },
        tags: { type: "string[]", nullable: true },
        added: { type: "Date", defaultRaw: "now()", hidden: true },
        version: { type: "number", version: true },
        labels: { kind: "m:n", entity: () => schemas.Label },
        readings: { kind: "1:m", entity: () => schemas.Reading, mappedBy: "site", orphanRemoval: true },
        ...more,
      },
    },
    {
      name: "Reading",
      properties: {
        site: { kind: "m:1", entity: () => schemas.Site, primary: true, deleteRule: "cascade" },
        turn: { type: "number", primary: true },
        value: { type: "decimal", precision: 8, scale: 2 },
      },
    },
  ];
  const schemas = Object.fromEntries(entities.map((entity) => [entity.name, new EntitySchema(entity)]));
  const { PGDATABASE: dbName, PGUSER: user, PGHOST: host, PGPORT: port } = process.env;
  const opened = new MikroORM({
    dbName,
    user,
    host,
    port: Number(port),
    entities: Object.values(schemas),
    extensions: [Migrator, EntityGenerator],
    allowGlobalContext: true,
    migrations: { emit: "cjs", snapshot: false, silent: true, fileName: (time, name) => name },
  });
  return { orm: opened, ...schemas };
}

const { orm, Label, Reading, Site } = open({});
const { orm: later } = open({
  size: { type: "bigint", default: 2 },
  state: { enum: true, items: ["open", "closed", "sold"], default: "open" },
  note: { type: "text", nullable: true },
});
const { em } = orm;
const migrate = async ({ migrator }, name) => [
  (await migrator.create(undefined, false, false, name)).diff.up,
  (await migrator.up()).length,
];
const names = async (where) =>
  (await em.fork().find(Site, where, { orderBy: { name: "asc" } })).map((site) => site.name);
const readings = [1, 2, 3].map((turn) => ({ turn, value: turn * 1.5 }));

steps({
  migrate: () => migrate(orm, "first"),
  unchanged: () => orm.schema.getUpdateSchemaSQL({ wrap: false }),
  flush: () => {
    em.create(Site, { name: "roof", about: { a: { b: 1 } }, tags: ["x"], labels: [{ word: "wet" }], readings });
    em.create(Site, { name: "cellar", mood: "calm" });
    return em.flush();
  },
  batch: async () => ((await em.findAll(Site)).forEach((site) => (site.size += site.name.length)), em.flush()),
  page: () =>
    em
      .fork()
      .findAndCount(
        Site,
        { readings: { value: { $gt: 2 } } },
        { populate: ["*"], limit: 1, orderBy: { name: "asc", readings: { turn: "desc" } } },
      ),
  json: () => names({ about: { a: { b: { $gte: 1 } } } }),
  array: () => names({ tags: { $contains: ["x"] }, name: { $re: "^r" } }),
  none: () => names({ labels: { $none: { word: "wet" } } }),
  upsert: async () =>
    (await em.fork().upsertMany(Label, [{ word: "wet" }, { word: "dry" }])).map((label) => label.word),
  groups: () =>
    em
      .qb(Reading)
      .select(["site", raw("sum(value) as total")])
      .groupBy("site")
      .execute(),
  lock: () =>
    em
      .fork()
      .transactional(
        async (t) => (await t.findOne(Site, { name: "roof" }, { lockMode: LockMode.PESSIMISTIC_WRITE })).version,
      ),
  unique: async () => (await raised(em.fork().insert(Label, { word: "wet" }))).name,
  change: () => migrate(later, "second"),
  "unchanged again": () => later.schema.getUpdateSchemaSQL({ wrap: false }),
  entities: async () => (await later.entityGenerator.generate()).join("").split("\n"),
  clear: () => later.schema.clear().then(() => em.count(Site)),
  down: async () => (await later.migrator.down()).length,
  drop: () => orm.schema.drop({ dropMigrationsTable: true }),
}).finally(() => Promise.all([orm.close(), later.close()]));
