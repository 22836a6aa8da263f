// Policies and users' jobs, with their last errors.

import { rights, view } from "./api.js";
import { badge, card, empty, h, live, muted, table } from "./dom.js";
import { relative } from "./format.js";

/** @import { Row } from "./api.js" */
/** @import { Page } from "./dom.js" */

/** @type {Page} */
export function jobs(signal) {
  return [
    card(
      "Jobs",
      live(signal, 3000, async () => [list(await view("jobs"))]),
    ),
    card(
      "Last errors",
      live(signal, 3000, async () => [errors(await view("job_errors"))]),
    ),
  ];
}

/** @type {(column: string) => (row: Row) => HTMLElement} */
const when = (column) => (row) => h("span", { title: row[column] }, relative(row[column], row.now));

/** @param {Row[]} rows */
function list(rows) {
  if (rows.length === 0)
    return empty(rights.isSuperuser ? "This database has no jobs." : "Your roles have no jobs in this database.");
  return table(rows, [
    ["Job", (job) => h("div", "", h("b", "", job.application_name), h("br", {}), muted(job.proc_name)), "wrap"],
    ["Hypertable", (job) => job.hypertable_name, "wrap"],
    ["Every", (job) => job.schedule_interval],
    ["State", (job) => job.job_status.toLowerCase()],
    [
      "Last result",
      (job) =>
        job.last_run_status &&
        badge(job.last_run_status === "Success" ? "good" : "bad", job.last_run_status.toLowerCase()),
    ],
    ["Last run", when("last_run_started_at")],
    ["Next run", when("next_start")],
    ["Runs", (job) => job.total_runs, "number"],
    ["Failures", (job) => job.total_failures, "number"],
  ]);
}

/** @param {Row[]} rows */
function errors(rows) {
  if (rows.length === 0) return empty(rights.isSuperuser ? "No job has failed." : "No job of your roles has failed.");
  return table(rows, [
    ["Job", (error) => error.job_id],
    ["Procedure", (error) => h("code", "", error.proc_name)],
    ["When", when("finish_time")],
    ["SQLSTATE", (error) => h("code", "", error.sqlerrcode)],
    ["Message", (error) => error.err_message, "prose"],
  ]);
}
