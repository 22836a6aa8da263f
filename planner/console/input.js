// The text field of the editor: CodeMirror with PostgreSQL's syntax, and completion from the schema.

import { h } from "./dom.js";
import { shortType } from "./format.js";
import * as cm from "./vendor/codemirror.js";

/** @import { Completion, CompletionContext, CompletionSource } from "@codemirror/autocomplete" */
/** @import { TransactionSpec } from "@codemirror/state" */
/** @import { Row } from "./api.js" */

/** Words to complete. The library's list for PostgreSQL has hundreds of rare ones, which would hide these. */
const KEYWORDS = `select distinct from where group by having order limit offset join left right full cross lateral on using
  and or not null is in like ilike between exists case when then else end as with union all except over partition filter
  asc desc insert into values update set delete returning conflict create alter drop table materialized view index
  explain analyze call grant interval true false`;
const FUNCTIONS = `time_bucket time_bucket_gapfill locf interpolate first last count sum avg min max round coalesce now
  date_trunc generate_series percentile_agg approx_percentile create_hypertable show_chunks drop_chunks compress_chunk
  hypertable_size approximate_row_count refresh_continuous_aggregate add_continuous_aggregate_policy
  add_compression_policy add_retention_policy`;
const DIALECT = cm.SQLDialect.define({
  ...cm.PostgreSQL.spec,
  keywords: KEYWORDS.split(/\s+/).join(" "),
  builtin: FUNCTIONS.split(/\s+/).join(" "),
  types: "bigint boolean double precision float8 int integer jsonb numeric text timestamptz uuid",
  doubleDollarQuotedStrings: false,
});

const COLOURS = cm.HighlightStyle.define([
  { tag: cm.tags.keyword, color: "var(--accent)" },
  { tag: cm.tags.standard(cm.tags.name), color: "var(--violet)" },
  { tag: cm.tags.typeName, color: "var(--teal)" },
  { tag: cm.tags.string, color: "var(--good)" },
  { tag: [cm.tags.number, cm.tags.bool, cm.tags.null], color: "var(--warn)" },
  { tag: cm.tags.comment, color: "var(--muted)", fontStyle: "italic" },
]);

const THEME = cm.EditorView.theme({
  "&.cm-focused": { outline: "0" },
  ".cm-scroller": { maxHeight: "50vh", font: "13.5px/1.55 var(--mono)" },
  ".cm-content": { minHeight: "150px", padding: "14px 0", caretColor: "var(--text)" },
  ".cm-gutters": { paddingLeft: "8px", border: "0", background: "none", color: "var(--muted)" },
  ".cm-placeholder, .cm-completionDetail": { color: "var(--muted)", fontStyle: "normal" },
  ".cm-tooltip": { border: "1px solid var(--line)", borderRadius: "6px", background: "var(--card)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { font: "12.5px var(--mono)", "& > li": { padding: "4px 10px" } },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li[aria-selected]": { background: "var(--line)", color: "inherit" },
});

/**
 * @param {string} text
 * @param {{ onChange: () => void, onRun: () => void, onRunAll: () => void }} listeners
 */
export function createInput(text, { onChange, onRun, onRunAll }) {
  /** @type {CompletionSource} */
  let completeName = () => null;
  const run = () => {
    onRun();
    return true;
  };
  const runAll = () => {
    onRunAll();
    return true;
  };
  // In a shadow root the library builds its style sheets as objects. The content policy forbids style elements.
  const element = h("div", "");
  const root = element.attachShadow({ mode: "open" });
  const view = new cm.EditorView({
    doc: text,
    root,
    parent: root,
    extensions: [
      cm.keymap.of([
        { key: "Mod-Enter", run, shift: runAll },
        { key: "Ctrl-Enter", run, shift: runAll },
        { key: "Tab", run: cm.acceptCompletion },
      ]),
      // Enter always ends the line. It would otherwise replace a name that begins like another one.
      cm.keymap.of(cm.completionKeymap.filter((binding) => binding.key !== "Enter")),
      cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap]),
      cm.history(),
      DIALECT,
      cm.syntaxHighlighting(COLOURS),
      cm.bracketMatching(),
      cm.autocompletion({
        override: [(context) => completeName(context), cm.keywordCompletionSource(DIALECT, true, keywordOption)],
        icons: false,
        defaultKeymap: false,
      }),
      cm.EditorView.domEventHandlers({ beforeinput: typeOverSelection }),
      cm.lineNumbers(),
      cm.placeholder("SELECT now()"),
      cm.EditorView.lineWrapping,
      cm.EditorView.contentAttributes.of({ "aria-label": "SQL" }),
      cm.EditorView.updateListener.of((update) => update.docChanged && onChange()),
      THEME,
    ],
  });
  /** @param {TransactionSpec} change */
  const apply = (change) => {
    view.dispatch({ ...change, scrollIntoView: true });
    view.focus();
  };
  return {
    element,
    text: () => view.state.doc.toString(),
    selection: () => view.state.selection.main,
    focus: () => view.focus(),
    destroy: () => view.destroy(),
    insert: (/** @type {string} */ piece) => apply(view.state.replaceSelection(piece)),
    replace: (/** @type {string} */ sql) =>
      apply({ changes: { from: 0, to: view.state.doc.length, insert: sql }, selection: { anchor: 0 } }),
    pointAt: (/** @type {number} */ at) => apply({ selection: { anchor: Math.min(at, view.state.doc.length) } }),
    setSchema: (/** @type {Row[]} */ relations) => {
      completeName = nameSource(relations);
    },
  };
}

/**
 * Chromium would keep the colour of the selection in an inline style, which the content policy forbids.
 * @param {InputEvent} event
 * @param {cm.EditorView} view
 */
function typeOverSelection({ inputType, data }, view) {
  if (inputType !== "insertText" || !data || view.state.selection.main.empty) return false;
  view.dispatch(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

/**
 * Functions stay in lower case.
 * @param {string} label
 * @param {string} type
 */
const keywordOption = (label, type) => ({ label: type === "keyword" ? label : label.toLowerCase(), type, boost: -1 });

/**
 * Completes schemas, tables, the columns after a table's name or alias, and those of all tables that the text names.
 * @param {Row[]} relations
 * @returns {CompletionSource}
 */
function nameSource(relations) {
  const tables = relations.map((relation) => {
    /** @type {[name: string, quoted: string, type: string][]} */
    const columns = JSON.parse(relation.columns);
    /** @type {Completion[]} */
    const children = columns.map(([label, apply, type]) => ({ label, apply, detail: shortType(type), boost: 1 }));
    return { relation, self: { label: relation.name, apply: relation.quoted_name, detail: "table" }, children };
  });
  // The library reads a dot in a key as a separator.
  /** @type {(own: typeof tables) => Record<string, (typeof tables)[0]>} */
  const byName = (own) => Object.fromEntries(own.map((table) => [table.relation.name.replaceAll(".", "\\."), table]));
  const schemas = [...Map.groupBy(tables, (table) => table.relation.schema)];
  const schema = {
    ...Object.fromEntries(schemas.map(([name, own]) => [name.replaceAll(".", "\\."), byName(own)])),
    ...byName(tables.filter((table) => table.relation.is_visible === "t")),
  };
  const byPath = cm.schemaCompletionSource({ dialect: DIALECT, schema });
  return async (/** @type {CompletionContext} */ context) => {
    const found = await byPath(context);
    if (!found || context.matchBefore(/\.\s*"?\w*|"\w*/)) return found;
    const text = context.state.doc.toString();
    const words = new Set(text.toLowerCase().match(/[\p{L}\d_]+/gu));
    const named = tables.filter(({ self }) => words.has(self.label) || text.includes(`"${self.label}"`));
    return { ...found, options: [...found.options, ...named.flatMap((table) => table.children)] };
  };
}
