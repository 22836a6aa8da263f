// node-postgres with its pool, cursors and COPY streams. Prints `ok`.
const assert = require("node:assert/strict");
const { text } = require("node:stream/consumers");
const { pipeline } = require("node:stream/promises");
const { Pool } = require("pg");
const copy = require("pg-copy-streams");
const Cursor = require("pg-cursor");

async function main() {
  const pool = new Pool({ host: "127.0.0.1", port: process.argv[2], user: "meridian" });
  await pool.query("CREATE TABLE t (id int PRIMARY KEY, time timestamptz, tags text[], about jsonb, raw bytea)");
  const row = { id: 1, time: new Date(1e12), tags: ["a", "b c"], about: { n: [1] }, raw: Buffer.from([0, 255]) };
  const insert = {
    name: "add",
    text: "INSERT INTO t VALUES ($1, $2, $3, $4, $5) RETURNING *",
    values: Object.values(row),
  };
  assert.deepEqual((await pool.query(insert)).rows, [row]);
  await assert.rejects(pool.query(insert), { code: "23505", constraint: "t_pkey" });
  await assert.rejects(pool.query("SELECT nope FROM t"), { code: "42703", position: "8" });

  const client = await pool.connect();
  await pipeline(["2\n", "3\n"], client.query(copy.from("COPY t (id) FROM STDIN")));
  assert.equal(await text(client.query(copy.to("COPY (SELECT id FROM t ORDER BY 1) TO STDOUT"))), "1\n2\n3\n");
  const cursor = client.query(new Cursor("SELECT id FROM t WHERE id = ANY($1) ORDER BY id", [[1, 2, 3]]));
  assert.deepEqual([await cursor.read(2), await cursor.read(2)], [[{ id: 1 }, { id: 2 }], [{ id: 3 }]]);
  client.release();
  await pool.end();
}

main().then(() => console.log("ok"));
