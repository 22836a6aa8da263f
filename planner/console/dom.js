// The building blocks of all pages. A string always becomes a text node, so nothing from the database is markup.

import { SqlError } from "./api.js";

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {"good" | "warn" | "bad" | "plain"} Tone */
/** @typedef {(signal: AbortSignal) => Child[]} Page Builds a page, which stops its requests at the signal. */

/** @param {Child[]} children */
export const present = (children) => /** @type {(Node | string)[]} */ (children.filter(Boolean));

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string | Partial<HTMLElementTagNameMap[Tag]>} properties A string stands for the class.
 * @param {...Child} children
 */
export function h(tag, properties, ...children) {
  const element = document.createElement(tag);
  Object.assign(element, typeof properties === "string" ? properties && { className: properties } : properties);
  element.append(...present(children));
  return element;
}

/**
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | number>} attributes
 * @param {...Child} children
 */
export function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...present(children));
  return element;
}

/**
 * @param {string} title
 * @param {...Child} children
 */
export const card = (title, ...children) => h("section", "card", h("h2", "", title), ...children);
/** @param {string} text */
export const empty = (text) => h("p", "empty", text);
/** @param {string} text */
export const muted = (text) => h("span", "muted", text);

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) => h("span", `badge ${tone}`, text);

/**
 * @param {number} share From 0 to 1.
 * @param {string} text
 * @param {Tone} [tone]
 */
export function meter(share, text, tone = "plain") {
  if (!Number.isFinite(share)) return "–";
  const bar = h("i", "");
  bar.style.width = `${Math.min(share, 1) * 100}%`;
  return h("span", `meter ${tone}`, h("span", "track", bar), text);
}

/**
 * @template T
 * @param {T[]} rows
 * @param {[title: Child, cell: (row: T) => Child, className?: string][]} columns
 */
export function table(rows, columns) {
  const head = h("tr", "", ...columns.map(([title, , className]) => h("th", className ?? "", title)));
  /** @param {T} row */
  const line = (row) => h("tr", "", ...columns.map(([, cell, className]) => h("td", className ?? "", cell(row))));
  return h("table", "", h("thead", "", head), h("tbody", "", ...rows.map(line)));
}

/** @param {unknown} error */
export function problem(error) {
  const fields = error instanceof SqlError ? error.fields : new SqlError({ message: String(error) }).fields;
  const lines = [fields.detail, fields.hint].map((line) => line && h("p", "", line));
  const code = fields.sqlstate && h("code", "", fields.sqlstate);
  return h("div", { className: "problem", role: "alert" }, h("strong", "", fields.message), code, ...lines);
}

/**
 * Runs `step` now, and again a pause after each run, until the signal. A hidden tab sends no requests.
 * @param {AbortSignal} signal
 * @param {number} pauseMs
 * @param {() => Promise<void>} step
 */
export async function repeat(signal, pauseMs, step) {
  while (!signal.aborted) {
    if (!document.hidden) await step();
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}

/**
 * An element that keeps itself up to date. It fades while an answer is overdue, and shows the error after a failure.
 * @param {AbortSignal} signal
 * @param {number} pauseMs
 * @param {() => Promise<Child[]>} build
 * @param {string} [className]
 */
export function live(signal, pauseMs, build, className = "scroll") {
  const element = h("div", className, empty("Loading …"));
  let shown = "";
  void repeat(signal, pauseMs, async () => {
    element.ariaBusy = "true";
    const next = h("div", "", ...(await build().catch((error) => [problem(error)])));
    element.ariaBusy = "false";
    // A replacement would swallow a click that has begun, or a selection that is about to be copied.
    const selection = getSelection();
    const isInUse = element.matches(":active") || (!selection?.isCollapsed && selection?.containsNode(element, true));
    if (isInUse || next.innerHTML === shown) return;
    shown = next.innerHTML;
    replace(element, next);
  });
  return element;
}

/**
 * Replaces the content of an element, and keeps the focus on the button of the same value.
 * @param {HTMLElement} element
 * @param {HTMLElement} next
 */
function replace(element, next) {
  const focused = element.querySelector("button:focus")?.getAttribute("value");
  element.replaceChildren(next);
  [...next.querySelectorAll("button")].find((button) => button.value === focused)?.focus({ preventScroll: true });
}
