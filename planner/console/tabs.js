// The tabs of the editor. Each has a text and a result of its own, and its statement runs on behind another tab.

import { h } from "./dom.js";
import { createQuery } from "./query.js";

/** @import { Row } from "./api.js" */
/** @import { Draft } from "./history.js" */
/** @import { Query, QueryListeners } from "./query.js" */
/** @typedef {{ number: number, query: Query }} Tab */

/**
 * @param {Draft[]} drafts
 * @param {Omit<QueryListeners, "onChange"> & { onChange: (drafts: Draft[]) => void }} listeners
 */
export function createTabs(drafts, listeners) {
  const bar = h("div", { className: "tabs", role: "tablist" });
  const panel = h("div", { role: "tabpanel" });
  /** @type {Row[]} */
  let relations = [];

  const update = () => {
    const more = h("button", { ariaLabel: "New tab", onclick: () => select(add("")) }, "+");
    bar.replaceChildren(...tabs.map(showLabel), more);
    const toDraft = (/** @type {Tab} */ tab) => ({
      number: tab.number,
      sql: tab.query.input.text(),
      isCurrent: tab === current,
    });
    listeners.onChange(tabs.map(toDraft));
  };

  /** @type {(number: number, sql: string) => Tab} */
  const createTab = (number, sql) => ({ number, query: createQuery(sql, { ...listeners, onChange: update }) });

  /** @param {string} sql */
  const add = (sql) => {
    const tab = createTab(Math.max(...tabs.map(({ number }) => number)) + 1, sql);
    tab.query.input.setSchema(relations);
    tabs.push(tab);
    return tab;
  };

  /** @param {Tab} tab */
  const select = (tab) => {
    current = tab;
    panel.replaceChildren(tab.query.element);
    update();
    tab.query.input.focus();
  };

  /** @param {Tab} tab */
  const close = (tab) => {
    const at = tabs.indexOf(tab);
    tabs.splice(at, 1);
    tab.query.cancel();
    select(tab === current ? tabs[Math.max(at - 1, 0)] : current);
    tab.query.input.destroy();
  };

  /** @param {Tab} tab */
  const showLabel = (tab) => {
    const name = `Query ${tab.number}`;
    const properties = { role: "tab", ariaSelected: String(tab === current), onclick: () => select(tab) };
    return h(
      "span",
      tab.query.isRunning() ? "running" : "",
      h("button", properties, name),
      tabs.length > 1 && h("button", { ariaLabel: `Close ${name}`, onclick: () => close(tab) }, "×"),
    );
  };

  const tabs = drafts.length > 0 ? drafts.map(({ number, sql }) => createTab(number, sql)) : [createTab(1, "")];
  let current = tabs[drafts.findIndex((draft) => draft.isCurrent)] ?? tabs[0];
  select(current);

  return {
    element: h("div", "", bar, panel),
    current: () => current.query,
    /** Runs a statement in a new tab, or in the current one if that is empty. */
    open: (/** @type {string} */ sql) => {
      if (current.query.isRunning() || current.query.input.text() !== "") select(add(""));
      current.query.input.replace(sql);
      current.query.runAll();
    },
    setSchema: (/** @type {Row[]} */ rows) => {
      relations = rows;
      for (const { query } of tabs) query.input.setSchema(rows);
    },
  };
}
