// Continuous aggregates, and how far each one lags behind its source.

import { view } from "./api.js";
import { badge, card, empty, h, live, muted, table } from "./dom.js";
import { duration, number, relative, short, time } from "./format.js";

/** @import { Row } from "./api.js" */

/** Aggregates whose lag is asked for. Each takes a request to the data nodes of its source. */
const MEASURED_MAX = 50;

/** @param {AbortSignal} signal */
export function aggregates(signal) {
  const build = async () => {
    const rows = await view("aggregates");
    for (const row of rows.slice(0, MEASURED_MAX)) {
      if (signal.aborted) break;
      // A role may read an aggregate without its source.
      const [source] = await view("newest", row.source_schema, row.source_name).catch(() => []);
      row.newest = source?.newest ?? "";
    }
    return [list(rows)];
  };
  return card("Continuous aggregates", live(signal, 10_000, build, "scroll limited"));
}

/** @param {Row[]} rows */
function list(rows) {
  if (rows.length === 0) return empty("This database has no continuous aggregates that you may use.");
  return table(rows, [
    ["Aggregate", (row) => h("b", "", `${row.schema}.${row.name}`), "wrap"],
    ["Source", (row) => row.source, "wrap"],
    ["Real-time", (row) => (row.materialized_only === "t" ? "no" : "yes")],
    ["Stored up to", (row) => row.watermark || row.watermark_integer || muted("nothing is stored")],
    ["Lag", lag, "number"],
    ["Refreshed every", (row) => row.schedule_interval || muted("no policy")],
    [
      "Policy's last refresh",
      (row) => (row.has_failed === "t" ? badge("bad", "failed") : relative(row.last_refresh, row.now)),
    ],
  ]);
}

/**
 * The distance from the watermark to the newest row of the source.
 * @param {Row} row
 */
function lag({ watermark, watermark_integer: integer, newest = "" }) {
  const distance = integer ? number(newest) - number(integer) : time(newest) - time(watermark);
  if (distance < 0) return badge("good", "none");
  return integer ? short(distance) : duration(distance);
}
