// The login, and the frame around the pages. The URL names only a page, so no link can make the console run SQL.

import { rights, setLogin, view } from "./api.js";
import { createDemoOffer } from "./demo.js";
import { h, muted, present, problem } from "./dom.js";
import { createEditor } from "./editor.js";
import { hypertables } from "./hypertables.js";
import { jobs } from "./jobs.js";
import { createLoader } from "./load.js";
import { overview } from "./overview.js";
import { statements } from "./statements.js";

/** @import { Row } from "./api.js" */
/** @import { Page } from "./dom.js" */

const brand = () => h("span", "brand", h("img", { src: "icon.svg", alt: "" }), "Meridian");

function showLogin() {
  const role = h("input", { value: sessionStorage.role ?? "meridian", required: true, autocomplete: "username" });
  const password = h("input", { type: "password", autocomplete: "current-password" });
  const database = h("input", { value: sessionStorage.database ?? "meridian", required: true });
  const outcome = h("div", "");
  const fields = [
    h("label", "", "Role", role),
    h("label", "", "Password", password),
    h("label", "", "Database", database),
  ];
  const advice = isSecureContext
    ? "A role that the access rules trust needs no password."
    : "Without HTTPS, the password travels unencrypted.";
  const form = h("form", "card login", brand(), ...fields, outcome, h("button", "primary", "Log in"), muted(advice));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    setLogin({ role: role.value, password: password.value, database: database.value });
    try {
      showFrame((await view("whoami"))[0]);
    } catch (error) {
      outcome.replaceChildren(problem(error));
    }
  });
  document.body.replaceChildren(form);
  password.focus();
}

/** @param {Row} me */
function showFrame(me) {
  Object.assign(rights, { isSuperuser: me.is_superuser === "t", seesStatements: me.sees_statements === "t" });
  const editor = createEditor(me.role);
  /** @param {string} sql */
  const openQuery = (sql) => {
    location.hash = "sql";
    editor.open(sql);
  };
  const loader = createLoader(openQuery);
  const demoOffer = createDemoOffer(openQuery);
  /** @type {[string, Page][]} */
  const pages = [
    ["Overview", overview],
    ["Hypertables", hypertables],
    ["Statements", statements],
    ["Jobs", jobs],
    ["SQL", editor.page],
    ["Load", loader.page],
  ];
  const links = pages.map(([title]) => h("a", { href: `#${title.toLowerCase()}` }, title));
  /** @type {string[]} */
  const names = JSON.parse(me.databases || "[]");
  const options = [...new Set([me.database, ...names])].map((name) => h("option", { value: name }, name));
  const [main, databases] = [h("main", "stack"), h("select", { ariaLabel: "Database" }, ...options)];
  let shown = new AbortController();
  const show = () => {
    const chosen = Math.max(
      links.findIndex((link) => link.hash === location.hash),
      0,
    );
    for (const [at, link] of links.entries()) link.ariaCurrent = at === chosen ? "page" : null;
    const [title, page] = pages[chosen];
    document.title = `${title} · Meridian`;
    setLogin({ database: databases.value });
    Object.assign(sessionStorage, { role: me.role, database: databases.value });
    shown.abort();
    shown = new AbortController();
    main.replaceChildren(...present([...demoOffer(shown.signal), ...page(shown.signal)]));
  };
  // A reload forgets the password, and ends all requests.
  const leave = h("button", { onclick: () => location.reload() }, "Log out");
  const account = h("span", "account", muted("Database"), databases, muted("Role"), me.role, leave);
  document.body.replaceChildren(h("header", "top", brand(), h("nav", "", ...links), account), main);
  databases.addEventListener("change", () => {
    show();
    loader.refresh();
  });
  acceptDrops((files) => {
    location.hash = "load";
    loader.choose(files);
  });
  addEventListener("hashchange", show);
  show();
}

/**
 * Takes the files that are dropped anywhere on the page, which the browser would otherwise open in its place.
 * @param {(files: File[]) => void} take
 */
function acceptDrops(take) {
  /** @param {DragEvent} event */
  const handle = (event) => {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    // The editor would paste the file's contents.
    event.stopPropagation();
    document.body.classList.toggle("dropping", event.type === "dragover");
    if (event.type === "drop") take([...event.dataTransfer.files]);
  };
  for (const type of /** @type {const} */ (["dragover", "dragleave", "drop"])) addEventListener(type, handle, true);
}

showLogin();
