// The SQL editor: the schema and the history beside it, and the result as a table, a chart and a download.

import { SqlError, send, view } from "./api.js";
import { SERIES_MAX, lineChart } from "./chart.js";
import { card, empty, h, muted, present, problem, table } from "./dom.js";
import { NUMBER_TYPES, TIME_TYPES, counted, csv, duration, number, shortType, time } from "./format.js";
import { createHistory } from "./history.js";
import { createInput } from "./input.js";

/** @import { Result, Row } from "./api.js" */
/** @import { Series } from "./chart.js" */
/** @import { Child, Page } from "./dom.js" */

/** Rows in the table. The chart and the download have all that were fetched. */
const SHOWN_ROWS_MAX = 1000;
const VALUE = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 5 });

/**
 * The editor of one login. Its text, its result and a running statement outlast a visit to another page.
 * @param {string} role
 * @returns {{ page: Page, open: (sql: string) => void }} `open` replaces the text, and runs it.
 */
export function createEditor(role) {
  const history = createHistory(role, (sql) => input.replace(sql));
  const input = createInput(history.draft, { onChange: history.saveDraft, onRun: () => running || void run() });
  const button = h("button", "primary", "Run");
  const [output, schema] = [h("div", "stack"), h("div", "tree")];
  /** @type {AbortController | undefined} */
  let running;
  let shownSchema = "";

  const loadSchema = async () => {
    try {
      const rows = await view("schema");
      // A new tree would close the open branches.
      if (shownSchema === (shownSchema = JSON.stringify(rows))) return;
      schema.replaceChildren(...tree(rows, input.insert));
      input.setSchema(rows);
    } catch (error) {
      shownSchema = "";
      schema.replaceChildren(problem(error));
    }
  };
  const run = async () => {
    const { sql, offset } = input.chosen();
    const [{ signal }, started] = [(running = new AbortController()), performance.now()];
    button.textContent = "Cancel";
    history.add(sql);
    try {
      const result = await send({ sql }, { signal });
      output.replaceChildren(...present(show(result, performance.now() - started)));
      // Any statement may have changed the schema, also a SELECT through its functions.
      void loadSchema();
    } catch (error) {
      const canceled = new SqlError({
        message: "Canceled.",
        detail: "A commit that had already begun may still succeed.",
      });
      output.replaceChildren(problem(signal.aborted ? canceled : error));
      const position = error instanceof SqlError && error.fields.position;
      // The server counts characters, and the input counts UTF-16 units.
      if (position)
        input.pointAt(
          offset +
            Array.from(sql)
              .slice(0, position - 1)
              .join("").length,
        );
    }
    [running, button.textContent] = [undefined, "Run"];
  };
  button.addEventListener("click", () => (running ? running.abort() : run()));

  const advice = "Ctrl-Enter runs the selection, or all of the text, as one transaction. Tab completes.";
  const element = h(
    "div",
    "editor",
    h("div", "stack", card("Schema", schema), history.element),
    h("div", "stack", h("section", "card entry", input.element, h("div", "bar", button, muted(advice))), output),
  );
  return {
    page: () => {
      void loadSchema();
      return [element];
    },
    open: (sql) => {
      input.replace(sql);
      if (!running) void run();
    },
  };
}

/**
 * @param {Row[]} relations
 * @param {(piece: string) => void} insert
 */
function tree(relations, insert) {
  /** @type {(piece: string, ...label: Child[]) => HTMLElement} */
  const entry = (piece, ...label) => h("button", { title: `Insert ${piece}`, onclick: () => insert(piece) }, ...label);
  /** @param {Row} relation */
  const branch = (relation) => {
    /** @type {[name: string, quoted: string, type: string][]} */
    const columns = JSON.parse(relation.columns);
    const entries = columns.map(([name, quoted, type]) => entry(quoted, h("span", "", name), muted(shortType(type))));
    return h(
      "details",
      "",
      h("summary", "", relation.name),
      ...entries,
      entry(`SELECT * FROM ${relation.quoted} LIMIT 100`, muted("SELECT * …")),
    );
  };
  const schemas = [...Map.groupBy(relations, (relation) => relation.schema)];
  return schemas.map(([name, own], at) =>
    h("details", { open: at === 0 }, h("summary", "schema", name), ...own.map(branch)),
  );
}

/**
 * @param {Result} result
 * @param {number} ms
 * @returns {Child[]}
 */
function show(result, ms) {
  const { columns, rows, tag, notices, isCut } = result;
  const told = notices.length > 0 && h("pre", "wrapped", notices.join("\n"));
  if (columns.length === 0) return [told, h("section", "card", empty(`${tag ?? "Nothing"} in ${duration(ms)}`))];
  const all = seriesOf(result);
  const series = largest(all);
  const left = `The ${series.length} largest of ${all.length} lines. The table and the download have the others too.`;
  const format = (/** @type {number} */ value) => (Number.isFinite(value) ? VALUE.format(value) : "–");
  const chart =
    series.length > 0 &&
    card(
      "Chart",
      lineChart(series, { label: "The result over time", height: 220, format }),
      all.length > series.length && h("p", "note", left),
    );
  const cells = table(
    rows.slice(0, SHOWN_ROWS_MAX),
    columns.map(({ name, type }, at) => [
      name,
      (row) => row[at] ?? muted("NULL"),
      NUMBER_TYPES.has(type) ? "number" : "",
    ]),
  );
  const summary = `${isCut ? "The first " : ""}${counted(rows.length, "row")} in ${duration(ms)}`;
  const shown = rows.length > SHOWN_ROWS_MAX ? `, of which ${SHOWN_ROWS_MAX} are shown` : "";
  const save = h("button", { onclick: () => download(result) }, "Download CSV");
  return [
    told,
    chart,
    h("section", "card", h("header", "", h("h2", "", summary + shown), save), h("div", "scroll limited result", cells)),
  ];
}

/**
 * The lines of a result with a time column: one for each column of numbers and each combination of other values.
 * @param {Result} result
 * @returns {Series[]}
 */
function seriesOf({ columns, rows }) {
  const places = [...columns.keys()];
  const clock = places.find((at) => TIME_TYPES.has(columns[at].type));
  if (clock === undefined) return [];
  const values = places.filter((at) => NUMBER_TYPES.has(columns[at].type));
  const labels = places.filter((at) => !values.includes(at) && !TIME_TYPES.has(columns[at].type));
  const timed = rows.map((row) => ({ row, ms: time(row[clock] ?? "") })).filter(({ ms }) => Number.isFinite(ms));
  if (timed.length < 2) return [];
  const groups = Map.groupBy(
    timed.toSorted((a, b) => a.ms - b.ms),
    ({ row }) => labels.map((at) => row[at] ?? "NULL").join(" "),
  );
  const lines = [...groups].flatMap(([label, own]) => values.map((at) => ({ label, own, at })));
  return lines.map(({ label, own, at }) => ({
    name: label && values.length === 1 ? label : `${label} ${columns[at].name}`,
    points: own.map(({ row, ms }) => [ms, number(row[at] ?? "")]),
  }));
}

/**
 * The lines with the largest sums, as many as the chart has colours. Their order stays.
 * @param {Series[]} all
 */
function largest(all) {
  const sums = all.map(({ points }) => points.reduce((sum, [, value]) => sum + (Math.abs(value) || 0), 0));
  const kept = [...all.keys()].toSorted((a, b) => sums[b] - sums[a]).slice(0, SERIES_MAX);
  return all.filter((_, at) => kept.includes(at));
}

/** @param {Result} result */
function download(result) {
  const url = URL.createObjectURL(new Blob([csv(result)], { type: "text/csv" }));
  h("a", { href: url, download: "result.csv" }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
