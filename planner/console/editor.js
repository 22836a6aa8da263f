// The SQL editor: its tabs, and the schema and the history beside them.

import { view } from "./api.js";
import { card, h, muted, problem } from "./dom.js";
import { shortType } from "./format.js";
import { createHistory } from "./history.js";
import { createTabs } from "./tabs.js";

/** @import { Row } from "./api.js" */
/** @import { Child, Page } from "./dom.js" */

/**
 * The editor of one login. Its texts, their results and running statements outlast a visit to another page.
 * @param {string} role
 * @returns {{ page: Page, open: (sql: string) => void }} `open` runs a statement in a tab of its own.
 */
export function createEditor(role) {
  const schema = h("div", "tree");
  let shownSchema = "";
  const loadSchema = async () => {
    try {
      const rows = await view("schema");
      // A new tree would close the open branches.
      if (shownSchema === JSON.stringify(rows)) return;
      shownSchema = JSON.stringify(rows);
      schema.replaceChildren(...tree(rows, (piece) => tabs.current().input.insert(piece)));
      tabs.setSchema(rows);
    } catch (error) {
      shownSchema = "";
      schema.replaceChildren(problem(error));
    }
  };

  const history = createHistory(role, (sql) => tabs.current().input.replace(sql));
  // Any statement may have changed the schema, also a SELECT through its functions.
  const tabs = createTabs(history.drafts, { onChange: history.saveDrafts, onStart: history.add, onDone: loadSchema });
  const element = h("div", "editor", h("div", "stack", card("Schema", schema), history.element), tabs.element);
  return {
    page: () => {
      void loadSchema();
      return [element];
    },
    open: tabs.open,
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
