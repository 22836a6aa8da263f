// Sequelize: sync, sync with alter, the query interface of migrations, and models with associations.
const { raised, steps } = require("./steps");
const { DataTypes: T, Op, Sequelize, col, fn } = require("sequelize");

const { PGDATABASE, PGUSER, PGHOST, PGPORT } = process.env;
let statements = [];
const logging = (sql) => statements.push(sql);
const db = new Sequelize(PGDATABASE, PGUSER, "", { dialect: "postgres", host: PGHOST, port: PGPORT, logging });
const Site = db.define(
  "site",
  {
    name: { type: T.STRING(30), allowNull: false, unique: "one_name", comment: "as on the door" },
    state: { type: T.ENUM("open", "closed"), defaultValue: "open" },
    about: T.JSONB,
    note: T.JSON,
    tags: { type: T.ARRAY(T.TEXT), defaultValue: [] },
    rented: T.RANGE(T.DATE),
    net: T.INET,
    size: { type: T.INTEGER, defaultValue: 1 },
  },
  {
    paranoid: true,
    indexes: [
      { fields: ["about"], using: "gin" },
      { name: "lower", fields: [fn("lower", col("name"))] },
    ],
  },
);
const Reading = db.define(
  "reading",
  { time: T.DATE, value: T.DECIMAL(8, 2) },
  { timestamps: false, indexes: [{ fields: ["time"] }] },
);
const Tag = db.define("label", { word: { type: T.TEXT, primaryKey: true } }, { timestamps: false });
Site.hasMany(Reading, { onDelete: "CASCADE" });
Site.belongsToMany(Tag, { through: "site_labels" });
const q = db.getQueryInterface();
const names = async (where) => (await Site.findAll({ where, order: ["name"] })).map((site) => site.name);
const readings = [1, 2, 3].map((n) => ({ time: new Date(n * 1e12), value: n * 1.5 }));
const roof = {
  name: "roof",
  about: { a: { b: 1 } },
  note: { c: "d" },
  tags: ["x"],
  rented: [new Date(0), null],
  readings,
};

steps({
  sync: () =>
    db
      .sync()
      .then(() => q.showAllTables())
      .then((tables) => tables.toSorted()),
  again: () => ((statements = []), db.sync().then(() => statements.filter((sql) => !sql.includes("SELECT")))),
  create: async () => (await Site.create(roof, { include: Reading })).readings.length,
  alter: () => db.sync({ alter: true }).then(() => Site.count()),
  describe: async () => Object.entries(await q.describeTable("sites")).toSorted(),
  indexes: () => q.showIndex("sites"),
  references: () => q.getForeignKeyReferencesForTable("readings"),
  constraints: async () => (await q.showConstraint("readings")).map((c) => c.constraintType).toSorted(),
  findOrCreate: async () => (await Site.findOrCreate({ where: { name: "cellar" } }))[1],
  found: async () => (await Site.findOrCreate({ where: { name: "cellar" } }))[1],
  raced: async () => (await raised(Site.findOrCreate({ where: { size: 7 }, defaults: { name: "roof" } }))).name,
  upsert: async () => (await Site.upsert({ name: "roof", size: 3 }))[0].size,
  bulk: async () => (await Tag.bulkCreate([{ word: "wet" }, { word: "wet" }], { ignoreDuplicates: true })).length,
  through: async () => (await Site.findByPk(1)).addLabel("wet").then((added) => added.length),
  nested: () =>
    Site.findAndCountAll({
      attributes: ["id", "name"],
      limit: 1,
      distinct: true,
      order: ["id", [Reading, "time", "DESC"]],
      include: [
        { model: Reading, attributes: ["time", "value"], where: { value: { [Op.gt]: 2 } } },
        { model: Tag, through: { attributes: [] } },
      ],
    }),
  json: () => names({ "about.a.b": { [Op.gte]: 1 }, note: { c: "d" } }),
  array: () => names({ tags: { [Op.overlap]: ["x"] }, name: { [Op.iLike]: { [Op.any]: ["R%"] } } }),
  range: () => names({ rented: { [Op.contains]: new Date(1) } }),
  groups: () => Reading.findAll({ attributes: ["siteId", [fn("sum", col("value")), "total"]], group: "siteId" }),
  increment: () => Site.increment("size", { where: {} }).then(() => Site.sum("size")),
  lock: () =>
    db.transaction(async (transaction) => (await Site.findAll({ transaction, lock: true, skipLocked: true })).length),
  unique: async () => (await raised(Site.create({ name: "roof" }))).fields,
  paranoid: () => Site.destroy({ where: { name: "cellar" } }).then(() => names({})),
  migration: () =>
    db.transaction(async (transaction) => {
      await q.addColumn("readings", "kind", { type: T.ENUM("a", "b"), defaultValue: "a" }, { transaction });
      await q.changeColumn("readings", "value", { type: T.DOUBLE, allowNull: false }, { transaction });
      await q.addConstraint("readings", {
        type: "check",
        fields: ["value"],
        where: { value: { [Op.gt]: 0 } },
        transaction,
      });
      await q.renameColumn("readings", "kind", "sort", { transaction });
      return Object.entries(await q.describeTable("readings", { transaction })).toSorted();
    }),
  truncate: () => db.truncate({ cascade: true, restartIdentity: true, force: true }).then(() => Reading.count()),
  drop: () =>
    q
      .dropAllTables()
      .then(() => q.dropAllEnums())
      .then(() => q.showAllTables()),
}).finally(() => db.close());
