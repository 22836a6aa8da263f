// Offers the data of `meridian demo` to an empty database. The files load like dropped ones, as the user's role.

import { currentDatabase, upload, view } from "./api.js";
import { h, muted, present, problem } from "./dom.js";

/** @import { Child, Page } from "./dom.js" */

const OPTIONS = [
  ["null", "NA"],
  ["write", "yes"],
];
const FIRST_QUERY = `SELECT time_bucket('1 day', time_hour) AS day, origin, round(avg(dep_delay), 1) AS mean_delay
FROM flights
GROUP BY 1, 2
ORDER BY 1, 2`;

/**
 * The offer of one login. A running load outlasts a visit to another page.
 * @param {(sql: string) => void} openQuery
 * @returns {Page}
 */
export function createDemoOffer(openQuery) {
  const element = h("section", { className: "card offer", hidden: true });
  /** The database whose load has begun, and has not ended well. */
  let busyDatabase = "";
  let isLoading = false;

  /** @type {(title: string, ...children: Child[]) => void} */
  const show = (title, ...children) => element.replaceChildren(h("b", "", title), ...present(children));

  /** @param {Set<string>} loaded The tables of an earlier attempt. */
  const load = async (loaded) => {
    const database = currentDatabase();
    busyDatabase = database;
    isLoading = true;
    try {
      for (const table of await (await fetch("demo/tables")).json()) {
        if (loaded.has(table)) continue;
        show(`Loading ${table} …`);
        const file = new File([await (await fetch(`demo/${table}`)).blob()], table);
        await upload(file, OPTIONS, { database });
        loaded.add(table);
      }
      busyDatabase = "";
      element.hidden = true;
      if (database === currentDatabase()) openQuery(FIRST_QUERY);
    } catch (error) {
      show("The demo's data is incomplete.", problem(error), h("button", { onclick: () => load(loaded) }, "Go on"));
    }
    isLoading = false;
  };

  /** @param {AbortSignal} signal */
  const offer = async (signal) => {
    const [answer] = await view("may_load_demo").catch(() => []);
    if (signal.aborted) return;
    element.hidden = answer?.may_load !== "t";
    busyDatabase = "";
    show(
      "This database is empty.",
      muted("Drop a file here, or try the flights and the weather of New York in 2013."),
      h("button", { className: "primary", onclick: () => load(new Set()) }, "Load the demo's data"),
    );
  };

  return (signal) => {
    if (busyDatabase === currentDatabase()) element.hidden = false;
    else if (isLoading) element.hidden = true;
    else void offer(signal);
    return [element];
  };
}
