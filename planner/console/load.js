// Loads a file: shows the table that the server infers from it, and takes the choices that a file leaves open.

import { SqlError, send, upload } from "./api.js";
import { empty, h, muted, present, problem, table } from "./dom.js";
import { bytes, counted, shortType } from "./format.js";

/** @import { Preview } from "./api.js" */
/** @import { Child, Page } from "./dom.js" */

/**
 * The flags of `meridian load`, which the server's messages name. Each has an example or its choices.
 * @type {Record<string, string | string[]>}
 */
const OPTIONS = {
  table: "by the file's name",
  time: "column",
  plain: ["yes"],
  type: "zip=text; n=bigint",
  null: "-999; missing",
  timezone: "UTC",
  "clock-change": ["earlier", "later"],
  datestyle: ["dmy", "mdy", "ymd"],
  "first-year": "for years of two digits",
  epoch: ["s", "ms", "us", "ns", "spreadsheet"],
  decimal: ["point", "comma"],
  delimiter: "a character, or tab",
  encoding: "such as windows-1251",
  header: ["yes", "no"],
  "no-quotes": ["yes"],
  dialect: ["csv", "spark", "text"],
  trim: ["yes"],
  skip: "lines",
  "skip-after-header": "rows",
  "skip-footer": "rows",
  rows: "a path in JSON",
  "whole-objects": ["yes"],
  unpivot: ["yes"],
  allow: "rounding; totals",
};
/** Options that take several values, with semicolons between them. */
const LISTS = new Set(["type", "null", "allow"]);
/** Widths of a first chart's buckets, with their seconds. */
const WIDTHS = {
  "1 second": 1,
  "1 minute": 60,
  "1 hour": 3600,
  "1 day": 86_400,
  "7 days": 604_800,
  "1 year": 31_557_600,
};
const BUCKETS_MAX = 1000;

/**
 * The loader of one login. A running load outlasts a visit to another page.
 * @param {(sql: string) => void} openQuery
 * @returns {{ page: Page, choose: (files: File[]) => void, refresh: () => void }}
 */
export function createLoader(openQuery) {
  const picker = h("input", { type: "file", hidden: true, onchange: () => choose([...(picker.files ?? [])]) });
  const form = h("form", "options", ...Object.entries(OPTIONS).map(([name, values]) => field(name, values)));
  const [options, output] = [h("details", "card", h("summary", "", "Options"), form), h("div", "stack")];
  /** @type {File | undefined} */
  let file;
  let [request, isWriting] = [new AbortController(), false];

  /** @param {...Child} children */
  const show = (...children) => output.replaceChildren(...present(children));
  const refresh = async () => {
    if (!file || isWriting) return;
    request.abort();
    const [{ signal }, chosen] = [(request = new AbortController()), file];
    show(h("section", "card", empty(`Reading ${chosen.name}, ${bytes(chosen.size)} …`)));
    try {
      const preview = await upload(chosen, valuesOf(form), { signal });
      show(previewCard(chosen, preview, () => write(chosen)));
    } catch (error) {
      if (signal.aborted) return;
      // The message usually names an option.
      options.open = true;
      show(problem(error));
    }
  };
  /** @param {File} chosen */
  const write = async (chosen) => {
    const { signal } = (request = new AbortController());
    [isWriting, options.hidden] = [true, true];
    show(status(`Loading ${chosen.name} …`, h("button", { onclick: () => request.abort() }, "Cancel")));
    try {
      const loaded = await upload(chosen, [...valuesOf(form), ["write", "yes"]], { signal });
      const query = () => firstQuery(loaded).then(openQuery, (error) => output.append(problem(error)));
      const button = h("button", { className: "primary", onclick: query }, loaded.time ? "Show a chart" : "Show rows");
      show(status(`Loaded ${counted(loaded.rowCount, "row")} into ${loaded.table}`, button));
      file = undefined;
    } catch (error) {
      const canceled = { message: "Canceled.", detail: "A commit that had already begun may still succeed." };
      const again = h("button", { onclick: refresh }, "Preview again");
      show(problem(signal.aborted ? new SqlError(canceled) : error), h("div", "", again));
    }
    [isWriting, options.hidden] = [false, !file];
  };
  /** @param {File[]} files */
  const choose = (files) => {
    if (isWriting || files.length === 0) return;
    request.abort();
    // The choices for one file, such as its order of dates, could misread the next one.
    form.reset();
    options.open = false;
    [file, picker.value] = [files.length === 1 ? files[0] : undefined, ""];
    options.hidden = !file;
    if (file) void refresh();
    else show(problem(new SqlError({ message: "Drop one file at a time.", hint: "`meridian load` takes many." })));
  };
  form.addEventListener("change", refresh);
  options.hidden = true;

  const zone = h(
    "div",
    "drop",
    h("b", "", "Drop a file anywhere on the console"),
    muted(
      "Parquet, CSV, TSV or JSON. Text may be compressed with gzip, zstd or Brotli. You see the table before the load.",
    ),
    h("button", { onclick: () => picker.click() }, "Choose a file"),
    picker,
  );
  return { page: () => [zone, options, output], choose, refresh };
}

/**
 * @param {string} name
 * @param {string | string[]} values
 */
function field(name, values) {
  const control = Array.isArray(values)
    ? h("select", { name }, ...["", ...values].map((value) => h("option", {}, value)))
    : h("input", { name, placeholder: values, spellcheck: false, autocomplete: "off" });
  return h("label", "", h("code", "", `--${name}`), control);
}

/** @param {HTMLFormElement} form */
function valuesOf(form) {
  const pairs = [...new FormData(form)].flatMap(([name, value]) =>
    (LISTS.has(name) ? String(value).split(/\s*;\s*/) : [String(value)]).map((one) => [name, one]),
  );
  return pairs.filter(([, value]) => value !== "");
}

/**
 * @param {string} title
 * @param {...Child} children Beside the title.
 */
const status = (title, ...children) => h("section", "card preview", h("header", "", h("h2", "", title), ...children));

/**
 * @param {File} file
 * @param {Preview} preview
 * @param {() => void} load
 */
function previewCard(file, { table: name, create, format, rowCount, notes, columns, rows }, load) {
  const action = create ? `Create ${name} and load` : `Append to ${name}`;
  const element = status(
    `${file.name}: ${counted(rowCount, "row")}, ${format}`,
    h("button", { className: "primary", onclick: load }, action),
  );
  const cells = table(
    rows,
    columns.map((column, at) => [
      h("span", "", h("b", "", column.name), shortType(column.type)),
      (row) => row[at] ?? muted("NULL"),
    ]),
  );
  const list = h("ul", "", ...notes.map((note) => h("li", "", note)));
  element.append(
    ...present([
      notes.length > 0 && h("details", "", h("summary", "", `${counted(notes.length, "note")} on the values`), list),
      h("div", "scroll result", cells),
      create && h("pre", "", create),
    ]),
  );
  return element;
}

/**
 * A query for a first look: up to three columns of fractions over time, or else the number of rows.
 * @param {Preview} loaded
 */
async function firstQuery({ table: name, time, columns }) {
  const column = columns.find((known) => known.name === time);
  if (!column) return `SELECT * FROM ${name} LIMIT 100`;
  const clock = column.quoted;
  const span = `SELECT extract(epoch FROM max(${clock})) - extract(epoch FROM min(${clock})) FROM ${name}`;
  const { rows } = await send({ sql: span });
  const least = Math.max(Number(rows[0][0]) / BUCKETS_MAX, column.type === "date" ? WIDTHS["1 day"] : 0);
  const [width] = Object.entries(WIDTHS).find(([, seconds]) => seconds >= least) ?? ["1 year"];
  const fractions = columns.filter(({ type }) => /^(double precision|real|numeric)(\(.*\))?$/.test(type)).slice(0, 3);
  const values = fractions.map(({ quoted }) => `avg(${quoted}) AS ${quoted}`).join(", ") || "count(*)";
  return `SELECT time_bucket('${width}', ${clock}) AS ${clock}, ${values}\nFROM ${name}\nGROUP BY 1\nORDER BY 1`;
}
