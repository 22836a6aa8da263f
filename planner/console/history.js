// The statements that a role has run in this browser, and the texts of the editor's tabs. Both outlast a reload.

import { empty, h } from "./dom.js";

/** @typedef {{ number: number, sql: string, isCurrent: boolean }} Draft The text of a tab. */

const ENTRIES_MAX = 100;
/** Longest text that is stored: 100 entries x 20,000 characters fit into a site's five million. */
const CHARACTERS_MAX = 20_000;

/**
 * A browser's storage is a plain file, so it gets no text that may hold a password.
 * @param {string} sql
 */
const mayStore = (sql) => sql.length <= CHARACTERS_MAX && !/password/i.test(sql);

/**
 * @param {string} role
 * @param {(sql: string) => void} choose
 */
export function createHistory(role, choose) {
  const key = `sql:${role}`;
  const draftsKey = `tabs:${role}`;
  const list = h("div", "tree history");
  /** @returns {string[]} */
  const read = () => JSON.parse(localStorage.getItem(key) ?? "[]");
  const show = () => {
    const entries = read().map((sql) => h("button", { title: sql, onclick: () => choose(sql) }, h("code", "", sql)));
    list.replaceChildren(...(entries.length > 0 ? entries : [empty("Nothing has run yet.")]));
  };
  /** @param {string[]} entries */
  const write = (entries) => {
    store(localStorage, key, JSON.stringify(entries));
    show();
  };
  show();
  const clear = h("button", { className: "quiet", onclick: () => write([]) }, "Clear");
  return {
    element: h("section", "card", h("header", "", h("h2", "", "History"), clear), list),
    drafts: /** @type {Draft[]} */ (JSON.parse(sessionStorage.getItem(draftsKey) ?? "[]")),
    saveDrafts: (/** @type {Draft[]} */ drafts) => {
      const kept = drafts.map((draft) => (mayStore(draft.sql) ? draft : { ...draft, sql: "" }));
      store(sessionStorage, draftsKey, JSON.stringify(kept));
    },
    add: (/** @type {string} */ sql) => {
      if (sql.trim() && mayStore(sql)) write([...new Set([sql, ...read()])].slice(0, ENTRIES_MAX));
    },
  };
}

/**
 * @param {Storage} storage
 * @param {string} key
 * @param {string} text
 */
function store(storage, key, text) {
  try {
    storage.setItem(key, text);
  } catch {
    // A full storage must not keep a statement from running.
  }
}
