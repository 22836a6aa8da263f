// The result of a run, as a chart, a table and a download.

import { SERIES_MAX, lineChart } from "./chart.js";
import { empty, h, muted, table } from "./dom.js";
import { NUMBER_TYPES, TIME_TYPES, counted, csv, duration, number, time } from "./format.js";

/** @import { Result } from "./api.js" */
/** @import { Point, Series } from "./chart.js" */
/** @import { Child } from "./dom.js" */
/**
 * @typedef {object} Run
 * @property {number} ms
 * @property {string} place Which of the text's statements has run; empty for all or a selection.
 * @property {boolean} hasAllColumns Whether the statement asks for `*`, among which are years and ids.
 */

/** Rows in the table. The chart and the download have all that were fetched. */
const SHOWN_ROWS_MAX = 1000;
/** A step of this many usual ones interrupts a line of a cut result. A weekend between days is shorter. */
const GAP_STEPS = 5;
const VALUE = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 5 });

/**
 * @param {Result} result
 * @param {Run} run
 * @returns {Child[]}
 */
export function showResult(result, { ms, place, hasAllColumns }) {
  const { columns, rows, tag, notices, isCut } = result;
  const told = notices.length > 0 && h("pre", "wrapped", notices.join("\n"));
  if (columns.length === 0) {
    return [told, h("section", "card", empty(`${place}${tag ?? "Nothing"} in ${duration(ms)}`))];
  }

  const cells = table(
    rows.slice(0, SHOWN_ROWS_MAX),
    columns.map(({ name, type }, at) => [
      name,
      (row) => row[at] ?? muted("NULL"),
      NUMBER_TYPES.has(type) ? "number" : "",
    ]),
  );
  const summary = `${place}${isCut ? "The first " : ""}${counted(rows.length, "row")} in ${duration(ms)}`;
  const shown = rows.length > SHOWN_ROWS_MAX ? `, of which ${SHOWN_ROWS_MAX} are shown` : "";
  const save = h("button", { onclick: () => download(result) }, "Download CSV");
  return [
    told,
    chartCard(result, !hasAllColumns),
    h("section", "card", h("header", "", h("h2", "", summary + shown), save), h("div", "scroll limited result", cells)),
  ];
}

/**
 * @param {Result} result
 * @param {boolean} open
 */
function chartCard(result, open) {
  const all = seriesOf(result);
  if (all.length === 0) return undefined;
  const series = result.isCut ? largest(all).map(withGaps) : largest(all);

  const cut = `This chart is incomplete: it has only the first ${counted(result.rows.length, "row")}, so a gap may be
    rows that were not fetched. Group by time_bucket, or ask for a shorter time.`;
  const left = `The ${series.length} largest of ${all.length} lines. The table and the download have the others too.`;
  const format = (/** @type {number} */ value) => (Number.isFinite(value) ? VALUE.format(value) : "–");
  return h(
    "details",
    { className: "card", open },
    h("summary", "", "Chart"),
    result.isCut && h("p", "warning", cut),
    lineChart(series, { label: "The result over time", height: 220, format, canHideLines: true }),
    all.length > series.length && h("p", "note", left),
  );
}

/**
 * Interrupts a line where rows may be missing. A straight line would show values there that nobody has measured.
 * @param {Series} series
 * @returns {Series}
 */
function withGaps({ name, points }) {
  const steps = points.map(([ms], at) => (at === 0 ? 0 : ms - points[at - 1][0]));
  const sorted = steps.filter((step) => step > 0).toSorted((a, b) => a - b);
  const usualStep = sorted[Math.floor(sorted.length / 2)];

  /** @type {Point[]} */
  const interrupted = [];
  for (const [at, point] of points.entries()) {
    if (steps[at] > GAP_STEPS * usualStep) interrupted.push([point[0] - 1, NaN]);
    interrupted.push(point);
  }
  return { name, points: interrupted };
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
