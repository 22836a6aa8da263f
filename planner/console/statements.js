// The running statements, and those that have cost the most.

import { rights, send, view } from "./api.js";
import { badge, card, empty, h, live, meter, muted, problem, table } from "./dom.js";
import { duration, number, percent, short } from "./format.js";

/** @import { Row } from "./api.js" */
/** @import { Page } from "./dom.js" */

/** @type {Page} */
export function statements(signal) {
  const [outcome, dialog] = [h("div", ""), h("dialog", "")];
  /** @param {Row} session */
  const cancel = (session) =>
    view("cancel", session.pid).then(
      () => outcome.replaceChildren(),
      (error) => outcome.replaceChildren(problem(error)),
    );
  return [
    card(
      "Running now",
      outcome,
      live(signal, 1000, async () => [running(await view("running"), cancel)]),
    ),
    card(
      "Most costly",
      live(signal, 5000, async () => [costly(await withPlans(await view("costly")), (row) => showPlan(dialog, row))]),
    ),
    dialog,
  ];
}

/**
 * Adds the column `has_plan`, for which the server's parser looks at each statement.
 * @param {Row[]} rows
 */
async function withPlans(rows) {
  const answers = await send({ explainable: rows.map((row) => row.slowest) });
  return rows.map((row, at) => ({ ...row, has_plan: answers.rows[at][0] ?? "" }));
}

/**
 * @param {Row[]} rows
 * @param {(session: Row) => void} cancel
 */
function running(rows, cancel) {
  if (rows.length === 0)
    return empty(rights.seesStatements ? "No statement is running." : "No statement of your roles is running.");
  return table(rows, [
    ["Statement", (row) => h("code", { title: row.query }, row.query), "wide"],
    ["Role", (row) => h("span", "", row.usename, " ", muted(`in ${row.datname}`))],
    ["Client", (row) => h("span", "", row.application_name, " ", muted(row.client_addr))],
    ["State", (row) => badge(row.state === "active" ? "good" : "warn", row.state)],
    ["For", (row) => duration(Math.max(number(row.ms), 0)), "number"],
    [
      "",
      (row) =>
        row.state === "active" &&
        h("button", { className: "danger", value: row.pid, onclick: () => cancel(row) }, "Cancel"),
      "number",
    ],
  ]);
}

/**
 * @param {Row[]} rows
 * @param {(statement: Row) => void} choose
 */
function costly(rows, choose) {
  if (rows.length === 0) return empty("No statement has been counted yet.");
  /** @param {Row} row */
  const button = (row) => {
    const value = [row.queryid, row.role_name, row.database_name].join();
    return row.has_plan === "t" && h("button", { value, onclick: () => choose(row) }, "Plan");
  };
  return table(rows, [
    ["Statement", (row) => h("code", { title: row.query }, row.query), "wide"],
    ["Role", (row) => h("span", "", row.role_name, " ", muted(`in ${row.database_name}`))],
    ["Share of time", (row) => meter(number(row.share), percent(number(row.share)))],
    ["Calls", (row) => short(number(row.calls)), "number"],
    ["Rows", (row) => short(number(row.rows)), "number"],
    ["Total", (row) => duration(number(row.total_ms)), "number"],
    ["Mean", (row) => duration(number(row.mean_ms)), "number"],
    ["Slowest", (row) => duration(number(row.max_ms)), "number"],
    ["", button, "number"],
  ]);
}

/**
 * @param {HTMLDialogElement} dialog
 * @param {Row} statement
 */
async function showPlan(dialog, statement) {
  const plan = h("div", "", empty("Planning …"));
  const close = h("button", { onclick: () => dialog.close() }, "Close");
  const title = `Slowest execution, ${duration(number(statement.max_ms))}`;
  dialog.replaceChildren(
    h("header", "", h("h2", "", title), close),
    h("pre", "wrapped", statement.slowest),
    h("h2", "", "Its plan today"),
    plan,
  );
  dialog.showModal();
  try {
    const { rows } = await send(
      { explain: statement.slowest, role: statement.role_name },
      { database: statement.database_name },
    );
    plan.replaceChildren(h("pre", "", rows.join("\n")));
  } catch (error) {
    plan.replaceChildren(problem(error));
  }
}
