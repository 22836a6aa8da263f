// One tab of the editor: its text, the run of a statement, and the result.

import { SqlError, send } from "./api.js";
import { h, muted, present, problem } from "./dom.js";
import { createInput } from "./input.js";
import { showResult } from "./result.js";
import { findStatements, pickStatement } from "./script.js";

/** @typedef {{ onChange: () => void, onStart: (sql: string) => void, onDone: () => void }} QueryListeners */
/** @typedef {{ sql: string, offset: number, place: string }} Choice A part of the text, and words for its place. */
/** @typedef {ReturnType<typeof createQuery>} Query */

const ADVICE = "Ctrl-Enter runs the selection, or the statement at the cursor. With Shift, all run as one transaction.";
const CANCELED = { message: "Canceled.", detail: "A commit that had already begun may still succeed." };
const PSQL_COMMAND = {
  message: "Commands with a backslash belong to psql, and are no SQL.",
  hint: "The card Schema lists the tables and their columns, as does information_schema.columns.",
};

/**
 * @param {string} text
 * @param {QueryListeners} listeners `onChange` also hears of the start and the end of a run.
 */
export function createQuery(text, { onChange, onStart, onDone }) {
  /** @type {AbortController | undefined} */
  let running;
  const runCurrent = () => void run(chooseCurrent(input.text(), input.selection()));
  const runAll = () => void run({ sql: input.text(), offset: 0, place: "" });
  const cancel = () => running?.abort();

  const input = createInput(text, { onChange, onRun: runCurrent, onRunAll: runAll });
  const button = h("button", { className: "primary", onclick: () => (running ? cancel() : runCurrent()) }, "Run");
  const allButton = h("button", { onclick: runAll }, "Run all");
  const output = h("div", "stack");

  /** @param {AbortController | undefined} controller */
  const setRunning = (controller) => {
    running = controller;
    button.textContent = running ? "Cancel" : "Run";
    allButton.disabled = Boolean(running);
    onChange();
  };

  /** @param {Choice} choice */
  const run = async ({ sql, offset, place }) => {
    if (running) return;
    if (sql.trimStart().startsWith("\\")) return output.replaceChildren(problem(new SqlError(PSQL_COMMAND)));
    const controller = new AbortController();
    setRunning(controller);
    onStart(sql);

    try {
      const started = performance.now();
      const result = await send({ sql }, { signal: controller.signal });
      const ms = performance.now() - started;
      const hasAllColumns = findStatements(sql).at(-1)?.hasAllColumns ?? false;
      output.replaceChildren(...present(showResult(result, { ms, place, hasAllColumns })));
      onDone();
    } catch (error) {
      output.replaceChildren(problem(controller.signal.aborted ? new SqlError(CANCELED) : error));
      const position = error instanceof SqlError && error.fields.position;
      if (position) input.pointAt(offset + countUnits(sql, position - 1));
    }
    setRunning(undefined);
  };

  const entry = h("section", "card entry", input.element, h("div", "bar", button, allButton, muted(ADVICE)));
  return { element: h("div", "stack", entry, output), input, runAll, cancel, isRunning: () => Boolean(running) };
}

/**
 * The selection, or else the statement at the cursor.
 * @param {string} text
 * @param {{ from: number, to: number }} selection
 * @returns {Choice}
 */
function chooseCurrent(text, selection) {
  if (selection.from < selection.to) {
    return { sql: text.slice(selection.from, selection.to), offset: selection.from, place: "" };
  }
  const statements = findStatements(text);
  if (statements.length === 0) return { sql: text, offset: 0, place: "" };

  const at = pickStatement(statements, text, selection.from);
  const { from, to } = statements[at];
  const place = statements.length > 1 ? `Statement ${at + 1} of ${statements.length}: ` : "";
  return { sql: text.slice(from, to), offset: from, place };
}

/**
 * The server counts characters, and the input counts UTF-16 units.
 * @param {string} text
 * @param {number} characterCount
 */
const countUnits = (text, characterCount) => Array.from(text).slice(0, characterCount).join("").length;
