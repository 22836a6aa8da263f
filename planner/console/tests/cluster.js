// A cluster of three access nodes and three data nodes on loopback, with data and a steady load for the console.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, openSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

/** @import { ChildProcess } from "node:child_process" */
/** @typedef {{ child: ChildProcess, sql: string, cluster: string, admin: string, console: string }} Node */

export const BINARY = process.env.TEST_BINARY ?? "meridian";
export const run = promisify(execFile);

const SCHEMA = [
  "CREATE TABLE readings (time timestamptz NOT NULL, site text NOT NULL, turbine int NOT NULL, power float8)",
  "SELECT create_hypertable('readings', 'time', 'turbine', 3, chunk_time_interval => INTERVAL '1 day')",
  `INSERT INTO readings
   SELECT time, (ARRAY['coast', 'hills', 'plain'])[turbine % 3 + 1], turbine,
          600 + 250 * (turbine % 3) + 300 * sin(extract(epoch FROM time)::float8 / 40000 + turbine % 3) + 200 * random()
   FROM generate_series(now() - INTERVAL '11 days', now(), INTERVAL '10 minutes') time, generate_series(1, 18) turbine`,
  "ALTER TABLE readings SET (timescaledb.compress, timescaledb.compress_segmentby = 'turbine')",
  "SELECT compress_chunk(chunk) FROM show_chunks('readings', older_than => INTERVAL '4 days') chunk",
  "SELECT tier_chunk(chunk) FROM show_chunks('readings', older_than => INTERVAL '8 days') chunk",
  "SELECT add_retention_policy('readings', INTERVAL '90 days')",
  `CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
   SELECT time_bucket('1 day', time) AS day, site, avg(power) FROM readings GROUP BY 1, 2 WITH NO DATA`,
  "CALL refresh_continuous_aggregate('daily', NULL, now() - INTERVAL '2 days')",
  "CREATE TABLE steps (step int NOT NULL, value float8)",
  "SELECT create_hypertable('steps', 'step', chunk_time_interval => 100)",
  "INSERT INTO steps SELECT step, random() FROM generate_series(1, 500) step",
  "CREATE PROCEDURE share_out(id int, config jsonb) LANGUAGE sql AS $$ SELECT 1 / (config->>'parts')::int $$",
  `SELECT add_job('share_out', '1 hour', '{"parts": 0}', job_name => 'Hourly shares')`,
];

export class Cluster {
  directory = mkdtempSync(join(tmpdir(), "meridian-console-"));
  /** @type {Record<string, Node>} */
  nodes = {};
  isRunning = true;

  async start() {
    mkdirSync(join(this.directory, "backups"));
    const { cluster } = await this.add("an1", "--role=access");
    await run(BINARY, ["cluster", "init", "--replication-factor=2", `--cluster=${cluster}`]);
    for (const name of ["an2", "an3"]) await this.add(name, "--role=access", `--join=${cluster}`);
    for (const name of ["dn1", "dn2", "dn3"]) await this.add(name, "--role=data", `--join=${cluster}`);
    for (const node of Object.values(this.nodes)) await ready(node);
    await this.sql(...SCHEMA);
    void this.load();
  }

  /**
   * @param {string} name
   * @param {...string} flags
   */
  async add(name, ...flags) {
    const common = [`--name=${name}`, `--data-dir=${join(this.directory, name)}`, "--shards=1", "--repair-after=8s"];
    const ports = ["sql", "cluster", "admin"].map((port) => `--${port}-listen=127.0.0.1:0`);
    const stores = ["backup", "tier"].map((key) => `--set=${key}.url=file://${this.directory}/backups`);
    const log = openSync(join(this.directory, `${name}.log`), "a");
    const child = spawn(BINARY, ["start", "--json", ...stores, ...common, ...ports, ...flags], {
      stdio: ["ignore", "pipe", log],
    });
    process.on("exit", () => child.kill("SIGKILL"));
    const [line] = await once(createInterface(/** @type {NodeJS.ReadableStream} */ (child.stdout)), "line");
    this.nodes[name] = { ...JSON.parse(line), child };
    return this.nodes[name];
  }

  /**
   * Runs statements on the second access node, so that the first one's console must ask for them.
   * @param {...string} statements
   */
  async sql(...statements) {
    const target = `postgresql://meridian@${this.nodes.an2.sql}/meridian`;
    const commands = statements.map((statement) => `--command=${statement}`);
    return (await run("psql", ["-XAtq", "--set=ON_ERROR_STOP=1", target, ...commands])).stdout.trim();
  }

  async load() {
    while (this.isRunning) {
      const rows = Math.round(300 + 150 * Math.sin(Date.now() / 20_000));
      // Statements fail while a test kills nodes.
      await this.sql(
        `INSERT INTO readings SELECT now(), 'coast', n % 6 * 3 + 3, 500 + 400 * random() FROM generate_series(1, ${rows}) n`,
        `SELECT max(power) FROM readings WHERE turbine = ${rows % 18} AND time > now() - INTERVAL '1 minute'`,
      ).catch(() => {});
      await sleep(300);
    }
  }

  async stop() {
    this.isRunning = false;
    const live = Object.values(this.nodes).filter(({ child }) => child.kill("SIGKILL"));
    await Promise.all(live.map(({ child }) => once(child, "exit")));
    rmSync(this.directory, { recursive: true });
  }
}

/** @param {Node} node */
export async function ready(node) {
  while (!(await fetch(`http://${node.admin}/health/ready`).catch(() => undefined))?.ok) await sleep(100);
}
