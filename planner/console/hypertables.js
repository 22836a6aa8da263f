// Hypertables with their sizes, and the map of one table's chunks over time and nodes.

import { aggregates } from "./aggregates.js";
import { view } from "./api.js";
import { extent, fitted, timeTicks, valueTicks } from "./chart.js";
import { card, empty, h, live, meter, muted, svg, table } from "./dom.js";
import { bytes, counted, number, short, time } from "./format.js";

/** @import { Row } from "./api.js" */
/** @import { Page } from "./dom.js" */
/** @typedef {{ row: Row, start: number, end: number, inSync: string[], followers: string[] }} Chunk */

/** Tables whose sizes are asked for. Each takes a request to its data nodes. */
const SIZED_MAX = 50;
/** The LIMIT of the view `chunks`. */
const CHUNKS_MAX = 2000;
const PLAIN_ROWS = "An estimate for an uncompressed table of PostgreSQL, without indexes";
const [LANE_HEIGHT, LANE_GAP, LABEL_WIDTH] = [64, 12, 120];

/** @type {Page} */
export function hypertables(signal) {
  const map = h("div", "");
  let [chosen, shown] = ["", new AbortController()];
  /** @type {Map<string, Row | undefined>} */
  const sizes = new Map();
  /** @type {Map<string, number>} The size of a plain row. It takes a query of the table, so it is asked for once. */
  const rowBytes = new Map();
  /** @param {Row} row */
  const key = (row) => JSON.stringify([row.schema, row.name]);
  /** @param {Row} row */
  const choose = (row) => {
    shown.abort();
    [chosen, shown] = [key(row), new AbortController()];
    const drawing = live(AbortSignal.any([signal, shown.signal]), 3000, () => chunkMap(row), "");
    map.replaceChildren(card(`Chunks of ${row.schema}.${row.name}`, drawing));
  };
  /** @param {Row} row */
  const measure = async (row) => {
    // A table with an unavailable chunk has no size, and the others must still be listed.
    const [stored] = await view("size", row.schema, row.name).catch(() => []);
    sizes.set(key(row), stored);
    if (rowBytes.has(key(row)) || !(Number(stored?.rows) > 0)) return;

    const [plain] = await view("plain_row", row.schema, row.name).catch(() => []);
    rowBytes.set(key(row), number(plain?.bytes ?? ""));
  };
  const list = async () => {
    const rows = await view("hypertables");
    if (rows.length === 0) return [empty("This database has no hypertables that you may use.")];
    if (!chosen) choose(rows[0]);
    for (const row of rows.filter((one, at) => at < SIZED_MAX || key(one) === chosen)) {
      if (!signal.aborted) await measure(row);
    }
    const tiers = new Map((await view("tiered").catch(() => [])).map((row) => [key(row), row]));
    /** @param {Row} row */
    const tiered = (row) => {
      const tier = tiers.get(key(row));
      return tier ? `${bytes(Number(tier.bytes))} in ${counted(Number(tier.chunks), "chunk")}` : "–";
    };
    /** @type {(row: Row, column: string) => number} */
    const size = (row, column) => number(sizes.get(key(row))?.[column] ?? "");
    /** @param {Row} row */
    const compressed = (row) => {
      const count = size(row, "compressed") || 0;
      return row.compression_enabled === "t"
        ? meter(count / Number(row.num_chunks), counted(count, "chunk"))
        : muted("off");
    };
    /** @param {Row} row */
    const plainBytes = (row) => size(row, "rows") * (rowBytes.get(key(row)) ?? NaN);
    /** @param {Row} row */
    const ratio = (row) => {
      const storedBytes = size(row, "bytes") + Number(tiers.get(key(row))?.bytes ?? 0);
      const factor = plainBytes(row) / storedBytes;
      return Number.isFinite(factor) ? `${factor.toFixed(1)} ×` : "–";
    };
    return [
      table(rows, [
        [
          "Hypertable",
          (row) =>
            h(
              "button",
              { className: "link", value: key(row), onclick: () => choose(row) },
              `${row.schema}.${row.name}`,
            ),
        ],
        ["Rows", (row) => short(size(row, "rows")), "number"],
        ["Size", (row) => bytes(size(row, "bytes")), "number"],
        [h("span", { title: PLAIN_ROWS }, "As plain rows"), (row) => bytes(plainBytes(row)), "number"],
        ["Ratio", ratio, "number"],
        ["Chunks", (row) => row.num_chunks, "number"],
        ["Replicas", (row) => row.replication_factor, "number"],
        ["Compressed", compressed],
        ["Tier", tiered, "number"],
        ["Rows written", (row) => short(Number(row.rows_written)), "number"],
        ["Rows read", (row) => short(Number(row.rows_read)), "number"],
      ]),
    ];
  };
  return [card("Hypertables", live(signal, 10_000, list, "scroll limited")), map, aggregates(signal)];
}

/** @param {Row} hypertable */
async function chunkMap({ schema, name }) {
  const rows = await view("chunks", schema, name);
  if (rows.length === 0) return [empty("This hypertable has no chunks yet.")];
  const nodes = await view("data_nodes");
  /** @type {Map<string, string>} */
  const forms = new Map();
  for (const [form, query] of Object.entries({ compressed: "compressed", tiered: "tiered_chunks" })) {
    for (const row of await view(query, schema, name).catch(() => [])) forms.set(row.chunk_name, form);
  }
  const isInteger = rows[0].range_start_integer !== "";
  const chunks = rows.map((row) => ({
    row,
    start: isInteger ? number(row.range_start_integer) : time(row.range_start),
    end: isInteger ? number(row.range_end_integer) : time(row.range_end),
    inSync: JSON.parse(row.in_sync || "[]"),
    followers: JSON.parse(row.followers || "[]"),
  }));
  const finite = chunks.filter((chunk) => chunk.start < chunk.end);
  const drawing = fitted((width) => drawMap(width, finite, nodes, forms, isInteger));
  drawing.style.height = `${nodes.length * (LANE_HEIGHT + LANE_GAP) + 16}px`;
  // The drawing is made later, so this tells `live` whether it has changed.
  drawing.dataset.source = JSON.stringify([rows, nodes, [...forms]]);
  const kinds = [
    ["primary", "primary"],
    ["in-sync", "in-sync replica"],
    ["primary compressed", "compressed"],
    ["primary tiered", "in the tier"],
    ["lacking", "lacks a replica"],
    ["behind", "lagging or down"],
  ];
  const legend = h("div", "legend", ...kinds.map(([kind, text]) => h("span", "", h("i", `chunk ${kind}`), text)));
  return [
    h("div", "chart", legend, drawing),
    rows.length === CHUNKS_MAX && h("p", "note", `The newest ${CHUNKS_MAX} chunks.`),
  ];
}

/**
 * One lane for each node. Replicas of the same period share the height of their lane.
 * @param {number} width
 * @param {Chunk[]} chunks
 * @param {Row[]} nodes
 * @param {Map<string, string>} forms The class of each compressed or tiered chunk, by its name.
 * @param {boolean} isInteger
 */
function drawMap(width, chunks, nodes, forms, isInteger) {
  const [start, end] = extent(chunks.flatMap((chunk) => [chunk.start, chunk.end]));
  const height = nodes.length * (LANE_HEIGHT + LANE_GAP) + 16;
  /** @param {number} at */
  const x = (at) => LABEL_WIDTH + ((at - start) / (end - start)) * (width - LABEL_WIDTH);
  const image = svg("svg", { width, height, role: "img", "aria-label": "Chunks over time and nodes" });
  for (const [lane, { node_name: node, state }] of nodes.entries()) {
    const top = lane * (LANE_HEIGHT + LANE_GAP);
    const own = chunks.filter((chunk) => chunk.inSync.includes(node) || chunk.followers.includes(node));
    image.append(
      svg("text", { class: "name", x: 0, y: top + 28 }, node),
      svg(
        "text",
        { class: state === "down" ? "down" : "", x: 0, y: top + 45 },
        state === "active" ? counted(own.length, "chunk") : state,
      ),
      svg("rect", { class: "lane", x: LABEL_WIDTH, y: top, width: width - LABEL_WIDTH, height: LANE_HEIGHT, rx: 4 }),
    );
    for (const stack of Map.groupBy(own, (chunk) => chunk.start).values()) {
      const share = LANE_HEIGHT / stack.length;
      for (const [at, { row, inSync, ...range }] of stack.entries()) {
        const isBehind = state === "down" || !inSync.includes(node);
        const role = row.primary_node === node ? "primary" : "in-sync";
        const isLacking = Number(row.live_copies) < Number(row.replication_factor);
        const kind = isBehind ? "behind" : isLacking ? "lacking" : `${role} ${forms.get(row.chunk_name) ?? ""}`;
        const period = isInteger ? `${range.start} to ${range.end}` : `${row.range_start} to ${row.range_end}`;
        const title = `${row.chunk_name}\n${period}\nPrimary: ${row.primary_node}\nIn sync: ${inSync.join(", ")}`;
        const box = {
          x: x(range.start) + 1,
          y: top + at * share + 1,
          width: Math.max(x(range.end) - x(range.start) - 2, 1),
          height: Math.max(share - 2, 1),
        };
        image.append(svg("rect", { class: `chunk ${kind}`, rx: 2, ...box }, svg("title", {}, title)));
      }
    }
  }
  /** @type {[number, string][]} */
  const ticks = isInteger ? valueTicks(start, end).map((at) => [at, String(at)]) : timeTicks(start, end, width / 110);
  for (const [at, text] of ticks.filter(([when]) => when >= start && x(when) < width - 35)) {
    image.append(svg("text", { x: x(at), y: height - 6, "text-anchor": "middle" }, text));
  }
  return image;
}
