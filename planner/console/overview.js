// The overview: lost nodes and failing jobs, the load of the last hour, the nodes, and repairs.

import { rights, view } from "./api.js";
import { lineChart } from "./chart.js";
import { badge, card, empty, h, live, meter, muted, table } from "./dom.js";
import { bytes, counted, duration, number, percent, relative, short, time } from "./format.js";

/** @import { Row } from "./api.js" */
/** @import { Series } from "./chart.js" */
/** @import { Page, Tone } from "./dom.js" */

const CERTIFICATE_WARNING_MS = 30 * 86_400_000;

/** @type {Page} */
export function overview(signal) {
  /** @type {Row[]} */
  let earlier = [];
  const nodes = async () => {
    const [before, now] = [earlier, await view("nodes")];
    earlier = now;
    return [nodeTable(now, before)];
  };
  return [
    live(signal, 2000, async () => [verdicts((await view("safety"))[0])], ""),
    live(signal, 5000, async () => [charts(await view("history"))], ""),
    card("Nodes", live(signal, 2000, nodes)),
    card(
      "Repairs and moves",
      live(signal, 2000, async () => moves(await view("moves"))),
    ),
  ];
}

/**
 * @param {string} title
 * @param {Tone} tone
 * @param {string} answer
 * @param {string} reason
 */
const tile = (title, tone, answer, reason) =>
  h("section", `card tile ${tone}`, h("h2", "", title), h("strong", "", answer), h("p", "", reason));

/** @type {(one: string, survives: boolean) => string} */
const survival = (one, survives) => `Survives the loss of ${one}: ${survives ? "yes" : "no"}`;

/**
 * @param {string} one
 * @param {string} title
 * @param {number} down
 * @param {number} all
 * @param {boolean} survives
 */
const nodeTile = (one, title, down, all, survives) =>
  tile(
    title,
    down > 0 ? "bad" : survives ? "good" : "warn",
    down > 0 ? `${down} of ${all} down` : `${all} up`,
    survival(one, survives),
  );

/** @param {Row} safety */
function jobTile({ jobs, failing_jobs: failing }) {
  const whose = rights.isSuperuser ? "this database" : "your roles";
  return failing === "0"
    ? tile("Jobs", "good", "None failing", `${counted(Number(jobs), "job")} of ${whose}`)
    : tile("Jobs", "bad", `${failing} of ${jobs} failing`, "The page Jobs has the errors");
}

/** @param {Row} safety */
function verdicts(safety) {
  const [lacking, unavailable, damaged] = [safety.under_replicated, safety.unavailable, safety.damaged_copies].map(
    Number,
  );
  const [data, access] = [safety.may_lose_data_node === "t", safety.may_lose_access_node === "t"];
  const chunks = counted(Number(safety.chunks), "chunk");
  const health = `${lacking} lack replicas, ${unavailable} unavailable, ${damaged} damaged`;
  const isBroken = unavailable + damaged > 0;
  return h(
    "div",
    "tiles",
    safety.slow_node && safety.data_down === "0"
      ? tile("Data nodes", "warn", `${safety.slow_node} is slow`, survival("a data node", data))
      : nodeTile("a data node", "Data nodes", Number(safety.data_down), Number(safety.data_nodes), data),
    nodeTile("an access node", "Access nodes", Number(safety.access_down), Number(safety.access_nodes), access),
    tile(
      "Replicas",
      isBroken ? "bad" : lacking > 0 ? "warn" : "good",
      chunks,
      isBroken || lacking > 0 ? health : "All replicas are in sync",
    ),
    jobTile(safety),
    safety.last_backup
      ? tile(
          "Last backup",
          "plain",
          relative(safety.last_backup, safety.now),
          `As of ${safety.last_backup.replace(/\.\d+/, "")}`,
        )
      : tile("Last backup", "warn", "None", "No backup has been taken"),
  );
}

/** @param {Row[]} history */
function charts(history) {
  /** @type {(name: string, column: string) => Series} */
  const series = (name, column) => ({ name, points: history.map((row) => [time(row.time), number(row[column])]) });
  /** @type {(label: string, format: (value: number) => string, ...all: Series[]) => HTMLElement} */
  const chart = (label, format, ...all) =>
    card(
      label,
      history.length > 1
        ? lineChart(all, { label, format, height: 150, startsAtZero: true })
        : empty("The first figures come in a few seconds."),
    );
  return h(
    "div",
    "charts",
    chart("Ingest", short, series("rows/s", "rows_inserted_per_second")),
    chart("Statements", short, series("per second", "statements_per_second")),
    chart("Latency", duration, series("median", "p50_ms"), series("p99", "p99_ms")),
  );
}

/**
 * @param {Row[]} nodes
 * @param {Row[]} earlier The previous answer, from which counters become rates.
 */
function nodeTable(nodes, earlier) {
  /** @type {(node: Row, counter: string) => number} */
  const rate = (node, counter) => {
    const before = earlier.find((known) => known.node_id === node.node_id && known.started === node.started);
    return before ? (number(node[counter]) - number(before[counter])) / (number(node.now) - number(before.now)) : NaN;
  };
  /** @param {Row} node */
  const cpu = (node) => {
    const share = rate(node, "cpu_seconds") / number(node.cores);
    return meter(share, percent(share), share > 0.9 ? "warn" : "plain");
  };
  /** @param {Row} node */
  const disk = (node) => {
    const share = 1 - number(node.disk_free_bytes) / number(node.disk_bytes);
    return meter(share, `${bytes(number(node.disk_free_bytes))} free`, share > 0.85 ? "warn" : "plain");
  };
  /** @type {(counter: string, role: string) => (node: Row) => string} */
  const load = (counter, role) => (node) => (node.role === role ? short(Math.round(rate(node, counter))) : "");
  return table(nodes, [
    ["Node", (node) => h("span", "", h("b", "", node.node_name), " ", muted(`${node.address} ${node.zone}`))],
    ["Role", (node) => node.role],
    ["State", state],
    ["CPU", cpu],
    ["Memory", (node) => bytes(number(node.memory_bytes)), "number"],
    ["Disk", disk],
    ["Statements/s", load("statements", "access"), "number"],
    ["Written/s", load("rows_written", "data"), "number"],
    ["Read/s", load("rows_read", "data"), "number"],
    ["Chunks", (node) => node.role === "data" && node.chunks, "number"],
    ["Version", (node) => node.version || "–", "number"],
  ]);
}

/** @param {Row} node */
function state(node) {
  const left = time(node.certificate_expires) - number(node.now) * 1000;
  return h(
    "span",
    "",
    badge(node.state === "active" ? "good" : node.state === "down" ? "bad" : "warn", node.state),
    left < CERTIFICATE_WARNING_MS &&
      badge("warn", left > 0 ? `certificate expires in ${duration(left)}` : "certificate has expired"),
  );
}

/** @param {Row[]} rows */
function moves(rows) {
  if (rows.length === 0) return [empty("No chunk of this database is being repaired or moved.")];
  /** @param {Row} move */
  const progress = (move) => {
    const [done, total] = [number(move.bytes_done), number(move.bytes_total)];
    return meter(done / total, `${bytes(done)} of ${bytes(total)}`);
  };
  const rest = Number(rows[0].count) - rows.length;
  const shown = table(rows, [
    ["Table", (move) => `${move.table_schema}.${move.table_name}`],
    ["Chunk", (move) => move.chunk_id],
    ["Reason", (move) => move.reason],
    [
      "State",
      (move) => badge(move.state === "blocked" ? "warn" : move.state === "running" ? "good" : "plain", move.state),
    ],
    ["From", (move) => move.from_nodes],
    ["To", (move) => move.to_nodes],
    ["Progress", progress],
  ]);
  return [shown, rest > 0 && h("p", "note", `and ${rest} more`)];
}
