// The console in headless Chromium, against a real cluster. The tests run in order, and the last ones kill nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";

import { BINARY, Cluster, ready, run } from "./cluster.js";

/** @import { AddressInfo } from "node:net" */
/** @import { Browser, Page } from "playwright-core" */

const MARKUP = "<img src=x onerror=alert(1)>";
const cluster = new Cluster();
/** @type {Browser} */
let browser;
/** @type {Page} */
let page;
/** Errors of scripts, violations of the content policy, dialogs, and requests to other hosts. */
const faults = /** @type {string[]} */ ([]);

before(async () => {
  await cluster.start();
  // Only the test's own name resolves, and it stands for a site that points its name at the user's machine.
  const args = [
    "--disable-quic",
    "--no-proxy-server",
    "--host-resolver-rules=MAP other.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ];
  browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args });
  page = await open(cluster.nodes.an1.console);
  await logIn(page, "meridian", "");
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

/** @param {string} url */
async function open(url) {
  const opened = await browser.newPage({ viewport: { width: 1360, height: 860 }, ignoreHTTPSErrors: true });
  opened.setDefaultTimeout(60_000);
  opened.on("pageerror", (error) => faults.push(error.message));
  opened.on("dialog", (dialog) => faults.push(dialog.message()));
  opened.on(
    "console",
    (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()),
  );
  opened.on("request", (request) => new URL(request.url()).host === new URL(url).host || faults.push(request.url()));
  await opened.goto(url);
  return opened;
}

/** @type {(on: Page, role: string, password: string) => Promise<void>} */
async function logIn(on, role, password) {
  await on.getByLabel("Role").fill(role);
  await on.getByLabel("Password").fill(password);
  await on.getByRole("button", { name: "Log in" }).click();
}

/** @type {(title: string, on?: Page) => Promise<void>} */
const visit = (title, on = page) => on.getByRole("link", { name: title }).click();
/** @type {(selector: string, text: string | RegExp, on?: Page) => Promise<void>} */
const sees = (selector, text, on = page) => on.locator(selector, { hasText: text }).first().waitFor();

/** @type {(sql: string, on?: Page) => Promise<void>} */
async function typeOver(sql, on = page) {
  await on.getByLabel("SQL").press("Control+a");
  await on.keyboard.insertText(sql);
}

/** @type {(sql: string, on?: Page) => Promise<void>} */
async function enter(sql, on = page) {
  await visit("SQL", on);
  await typeOver(sql, on);
  await on.getByRole("button", { name: "Run all" }).click();
}

/** @type {(name: string, text: string) => Promise<void>} */
async function drop(name, text) {
  const dataTransfer = await page.evaluateHandle(
    (file) => {
      const transfer = new DataTransfer();
      transfer.items.add(new File([file.text], file.name));
      return transfer;
    },
    { name, text },
  );
  await page.dispatchEvent("main", "drop", { dataTransfer });
}

/** @param {string} name */
async function shoot(name) {
  for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({
      path: join(process.env.SCREENSHOTS ?? cluster.directory, `${name}-${colorScheme}.png`),
      fullPage: true,
    });
  }
}

test("the overview shows nodes, load and the last backup", async () => {
  await sees(".tile", /3 upSurvives the loss of a data node: yes/);
  await sees(".tile", /3 upSurvives the loss of an access node: yes/);
  await sees(".tile", /Jobs1 of 2 failing/);
  await sees(".tile", /Last backupNone/);
  await cluster.sql("CALL backup_cluster()");
  await sees(".tile", /Last backup.* ago/);
  await sees("tr", /dn3.*active\d+ %.*free/);
  await sees(".legend", /rows\/s[1-9]/);
  await shoot("overview");
});

test("the map has a box for each replica of a chunk", async () => {
  await visit("Hypertables");
  // Flushed rows are packed already, so a ratio of before to after compression would be 1.
  await sees("tr", /public\.readings.*MiB([2-9]|\d\d+)\.\d ×/);
  await page.locator("rect.compressed").first().waitFor();
  await page.locator("rect.tiered").first().waitFor();
  await sees("td", /B in \d+ chunks/);
  const chunks = Number(await cluster.sql("SELECT count(*) FROM show_chunks('readings')"));
  assert.equal(await page.locator("rect.chunk").count(), 2 * chunks);
  await sees("tr", /public\.dailyreadings.* 00:00:00\+00[23](\.\d+)? dno policy/);
  await shoot("hypertables");
  await page.getByRole("button", { name: "public.steps" }).click();
  await sees("svg text", /^400$/);
});

test("a statement on another access node is canceled, and a costly one has its plan", async () => {
  await visit("Statements");
  const sleeper = assert.rejects(cluster.sql("SELECT pg_sleep(600)"), /canceling statement/);
  await sees("tr", "pg_sleep(600)");
  await sees("tr", "SELECT max(power) FROM readings WHERE turbine = $1");
  await shoot("statements");
  await sees("tr", "CALL backup_cluster()");
  assert.equal(
    await page
      .locator("tr", { hasText: /^(CALL|CREATE|ALTER)/ })
      .getByRole("button")
      .count(),
    0,
  );
  await page.locator("tr", { hasText: "pg_sleep(600)" }).getByRole("button", { name: "Cancel" }).click();
  await sleeper;
  await page.locator("tr", { hasText: "SELECT max(power)" }).getByRole("button", { name: "Plan" }).click();
  await sees("dialog pre", "Remote Scan");
  await shoot("plan");
  await page.keyboard.press("Escape");
});

test("jobs show their errors", async () => {
  await visit("Jobs");
  await sees("tr", /Hourly shares.*failed/);
  await sees("tr", "division by zero");
  assert.ok(
    await page
      .locator(".scroll")
      .first()
      .evaluate((list) => list.scrollWidth <= list.clientWidth),
  );
  await shoot("jobs");
});

test("the editor draws a result with a time column, and cancels its own statement", async () => {
  await enter(`SELECT time_bucket('3 hours', time) AS time, site, round(avg(power)::numeric, 1) AS power
FROM readings
WHERE time < now() - INTERVAL '3 hours'
GROUP BY 1, 2
ORDER BY 1, 2`);
  await sees(".legend", /coast.*hills.*plain/);
  await page.locator("path.series-2").waitFor();
  await page.locator("summary", { hasText: /^readings$/ }).click();
  await sees(".tree button", "turbineinteger");
  await shoot("editor");

  await enter("SELECT pg_sleep(601)");
  const count = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep(601)'";
  while ((await cluster.sql(count)) !== "1");
  await page.getByRole("button", { name: "Cancel", exact: true }).click();
  await sees(".problem", "Canceled");
  while ((await cluster.sql(count)) !== "0");
  await enter("SELECT nothing");
  await sees(".problem", "42703");
});

test("the editor colours and completes, and its text and history outlast a reload", async () => {
  const input = page.getByLabel("SQL");
  /** @type {(typed: string, option: string) => Promise<void>} */
  const complete = async (typed, option) => {
    await input.pressSequentially(typed);
    await sees("li[aria-selected]", option);
    // The library ignores keys just after its list has opened.
    while (!(await input.innerText()).includes(option)) await page.locator("li[aria-selected]").click();
  };
  await typeOver("SELECT count(*)");
  await complete(" FROM readi", "readings");
  await input.pressSequentially(" WHERE turb");
  await sees("li[aria-selected]", "turbineinteger");
  await shoot("completion");
  await complete("i", "turbine");
  await complete(" < 0 AND readings.pow", "power");
  await input.pressSequentially(" > 0");
  await input.press("Control+Enter");
  await sees(".result td", /^0$/);
  const colours = await input.locator("span").evaluateAll((all) => all.map((span) => getComputedStyle(span).color));
  assert.ok(new Set(colours).size >= 3, String(colours));

  await page.reload();
  await logIn(page, "meridian", "");
  await sees(".cm-content", "SELECT count(*) FROM readings WHERE turbine < 0 AND readings.power > 0");
  await page.locator(".history button", { hasText: "SELECT nothing" }).click();
  await sees(".cm-content", /^SELECT nothing$/);
});

test("a chart keeps its largest lines and its single points, and the tree follows a script", async () => {
  await enter(`CREATE TABLE fresh (n int);
SELECT date '2024-01-01' + n AS day, 'line ' || n AS line, n FROM generate_series(1, 12) n`);
  await sees(".note", "The 8 largest of 12 lines");
  await sees(".legend", /^line 5.*line 12/);
  await page.locator("circle.dot").nth(7).waitFor();
  await sees("summary", "fresh");
  await enter("SELECT INTERVAL '-1 hour' AS i, '-Infinity'::float8 AS f, '-1' AS t");
  await sees("td", "-Infinity");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByText("Download CSV").click()]);
  assert.equal(readFileSync(await download.path(), "utf8"), `"i","f","t"\r\n"-01:00:00",-Infinity,"'-1"\r\n`);
});

test("a cut result's chart says so, a line can be hidden, and all columns get no chart", async () => {
  await enter(`SELECT timestamptz '2024-01-01' + (n + 5000 * (n / 4000)) * INTERVAL '1 minute' AS time,
  sin(n / 300.0) AS level, 2024 AS year FROM generate_series(1, 10001) n ORDER BY n`);
  await sees(".warning", "only the first 10,000 rows");
  const steps = await page.locator("path.series-0").getAttribute("d");
  assert.equal(steps?.match(/M/g)?.length, 3);
  await page.locator(".legend button", { hasText: "year" }).click();
  await sees("svg text", /^-0\.5$/);
  assert.equal(await page.locator("path.series-1").count(), 0);
  await shoot("cut");

  await enter("SELECT * FROM readings LIMIT 100");
  await sees("h2", "100 rows");
  assert.equal(await page.locator("path.line").count(), 0);
  await page.locator("summary", { hasText: "Chart" }).click();
  await page.locator("path.line").first().waitFor({ state: "attached" });
  await enter("\\dt");
  await sees(".problem", "The card Schema");
});

test("the statement at the cursor runs, and each tab keeps its text and its result", async () => {
  const input = page.getByLabel("SQL");
  await page.getByRole("button", { name: "New tab" }).click();
  await typeOver(`SELECT 'a;' AS "b;"; -- c;
  SELECT $x$ ; $x$ || E'\\';' /* ; */;
CREATE FUNCTION two() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 2 END; END;
SELECT two();
`);
  await input.press("Control+Home");
  for (const [at, text] of ["a;", "; ';", "CREATE FUNCTION", "two"].entries()) {
    await input.press("Control+Enter");
    await sees("section.card", new RegExp(`^Statement ${at + 1} of 4: .*${text}`));
    await input.press("ArrowDown");
  }
  await shoot("tabs");

  await page.getByRole("tab", { name: "Query 1" }).click();
  await sees(".problem", "The card Schema");
  await page.getByRole("tab", { name: "Query 2" }).click();
  await sees("h2", "Statement 4 of 4");
  await page.reload();
  await logIn(page, "meridian", "");
  await sees(".cm-content", "SELECT two()");
  await page.getByRole("button", { name: "Close Query 2" }).click();
  await sees(".cm-content", /^\\dt$/);
});

test("an empty database offers the demo's data", async () => {
  await cluster.sql("CREATE DATABASE fresh");
  await page.reload();
  await logIn(page, "meridian", "");
  await page.getByRole("combobox", { name: "Database" }).selectOption("fresh");
  await sees(".offer", "This database is empty");
  await shoot("empty");
  await page.getByRole("button", { name: "Load the demo's data" }).click();
  await sees(".legend", /EWR.*JFK.*LGA/);
  await shoot("demo");
  await enter("CREATE TABLE _loaded_by_meridian (hash text); SELECT count(*), count(tailnum) FROM flights");
  await sees("tr", /^336776334264$/);
  await enter("CREATE TABLE later (n int)");
  await sees("summary", "later");
  assert.equal(await page.locator("summary", { hasText: "_loaded_by" }).count(), 0);
  await page.getByRole("combobox", { name: "Database" }).selectOption("meridian");
  await cluster.sql("DROP DATABASE fresh WITH (FORCE)");
});

test("a dropped file is previewed, loaded and drawn", async () => {
  const lines = Array.from({ length: 240 }, (_, at) => {
    const [day, hour] = [1 + Math.floor(at / 24), at % 24].map((part) => String(part).padStart(2, "0"));
    const [degrees, wind] = [4 - 5 * Math.cos(at / 3.82) + at / 40, 6 + 3 * Math.sin(at / 17)];
    return `${day}/03/2024 ${hour}:00;Roof;${degrees.toFixed(1)};${at === 3 ? "NA" : wind.toFixed(1)}`.replaceAll(
      ".",
      ",",
    );
  });
  const text = ["Measured at;Station;Temperature;Wind (m/s)", ...lines].join("\n");
  await drop("Weather 2024.csv", text);
  await sees(".problem", "--datestyle");
  await page.getByLabel("--datestyle").selectOption("dmy");
  await sees("th", "wind_m_sdouble precision");
  await sees("td", "2024-03-01 03:00:00+00");
  assert.equal(await cluster.sql("SELECT to_regclass('weather_2024') IS NULL"), "t");
  await shoot("load");
  await page.getByRole("button", { name: "Create weather_2024 and load" }).click();
  await sees("h2", "Loaded 240 rows into weather_2024");
  await page.getByRole("button", { name: "Show a chart" }).click();
  await sees(".legend", /temperature.*wind_m_s/);
  assert.equal(await cluster.sql("SELECT count(*), count(wind_m_s) FROM weather_2024"), "240|239");

  await drop("weather_2024.csv", "measured_at,temperature\n2024-04-01,1\n2024-04-02,warm\n");
  await sees(".problem", "line 3, column temperature");
  await drop(`${MARKUP}.json`, JSON.stringify([{ note: MARKUP }]));
  await sees("td", MARKUP);
  await sees("h2", MARKUP);
  assert.ok(await page.getByLabel("--datestyle").isHidden());
  assert.equal(await page.locator("main img").count(), 0);
});

test("names and values stay text, in the page and in the download", async () => {
  await cluster.sql(
    `CREATE TABLE "${MARKUP}" (time timestamptz NOT NULL, "=${MARKUP}" text, n int) WITH (tsdb.hypertable)`,
    `INSERT INTO "${MARKUP}" VALUES ('2024-01-01', '${MARKUP}', -1), ('2024-01-02', '=1+1,"a"', NULL),
       ('2024-01-03', ' @x', 2), ('2024-01-04', '', 3)`,
  );
  await enter(`SELECT * FROM "${MARKUP}" ORDER BY time`);
  await sees("td", MARKUP);
  await page.locator("summary", { hasText: "Chart" }).click();
  await sees(".legend", MARKUP);
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByText("Download CSV").click()]);
  assert.deepEqual(readFileSync(await download.path(), "utf8").split("\r\n"), [
    `"time","'=${MARKUP}","n"`,
    `"2024-01-01 00:00:00+00","${MARKUP}",-1`,
    `"2024-01-02 00:00:00+00","'=1+1,""a""",`,
    `"2024-01-03 00:00:00+00","' @x",2`,
    `"2024-01-04 00:00:00+00","",3`,
    "",
  ]);
  await sees(".history", MARKUP);
  await sees("summary", MARKUP);
  await typeOver("TABLE");
  await page.getByLabel("SQL").pressSequentially(" img");
  await sees("li[role=option]", MARKUP);
  assert.equal(await page.locator("main img").count(), 0);
  for (const title of ["Hypertables", "Statements"]) {
    await visit(title);
    await sees("td", MARKUP);
    assert.equal(await page.locator("main img").count(), 0);
  }
  await cluster.sql(`DROP TABLE "${MARKUP}"`);
});

test("another site can neither post to the console, nor frame it, nor lend it its name", async (t) => {
  const { console: url } = cluster.nodes.an1;
  const site = createServer((_, response) =>
    response.setHeader("content-type", "text/html").end(`<iframe src="${url}">`),
  );
  await once(site.listen(0, "127.0.0.1"), "listening");
  t.after(() => site.close());
  const other = await browser.newPage();
  await other.goto(`http://127.0.0.1:${/** @type {AddressInfo} */ (site.address()).port}/`);
  assert.equal(await other.frameLocator("iframe").getByText("Log in").count(), 0);
  const body = JSON.stringify({ sql: "CREATE TABLE planted ()" });
  await other.evaluate(
    (request) => fetch(request.url, { method: "POST", mode: "no-cors", body: request.body }).catch(() => {}),
    { url: `${url}sql`, body },
  );
  await other.goto(url.replace("127.0.0.1", "other.test"));
  await logIn(other, "meridian", "");
  await sees(".problem", "trusts nobody under the host name", other);
  await other.close();
  assert.equal(await cluster.sql("SELECT to_regclass('planted') IS NULL"), "t");
});

test("a node with certificates wants TLS and the password, and a role keeps its privileges", async () => {
  const certs = join(cluster.directory, "certs");
  await run(BINARY, ["cert", "setup", `--dir=${certs}`, "--node=secure=127.0.0.1"]);
  const node = await cluster.add("secure", `--certs=${join(certs, "secure")}`);
  await ready(node);
  const password = readFileSync(join(certs, "meridian/password"), "utf8").trim();
  const secure = await open(node.console.replace("https:", "http:"));
  assert.equal(secure.url(), node.console);
  await logIn(secure, "meridian", "wrong");
  await sees(".problem", "28P01", secure);
  await logIn(secure, "meridian", password);
  await enter(
    "CREATE ROLE reader LOGIN PASSWORD 'grüß'; CREATE TABLE shown (v int); GRANT SELECT ON shown TO reader",
    secure,
  );
  await sees("p", "GRANT in", secure);
  await enter(
    `CREATE TABLE hidden (time timestamptz NOT NULL) WITH (tsdb.hypertable);
SELECT add_retention_policy('hidden', INTERVAL '1 day')`,
    secure,
  );
  await sees("th", "add_retention_policy", secure);
  await secure.getByRole("button", { name: "Log out" }).click();
  await logIn(secure, "reader", "grüß");
  await enter("SELECT * FROM hidden", secure);
  await sees(".problem", "permission denied for table hidden", secure);
  await sees("summary", "shown", secure);
  assert.equal(await secure.locator("summary", { hasText: "hidden" }).count(), 0);
  for (const [title, text] of Object.entries({
    Hypertables: "no hypertables that you may use",
    Jobs: "Your roles have no jobs",
    Statements: "No statement of your roles is running",
  })) {
    await visit(title, secure);
    await sees(".empty", text, secure);
  }
  await visit("Overview", secure);
  await sees("td", "secure", secure);
  assert.doesNotMatch(await secure.locator("main").innerText(), /127\.0\.0\.1|free/);
  assert.doesNotMatch(
    await secure.evaluate(() => JSON.stringify([sessionStorage, localStorage, document.cookie])),
    /grüß/,
  );
  await secure.close();
});

test("the pages follow the death of a data node and the repair", async () => {
  await visit("Overview");
  cluster.nodes.dn2.child.kill("SIGKILL");
  await sees("tr", /dn2.*down/);
  await sees(".tile", /1 of 3 downSurvives the loss of a data node: no/);
  await shoot("node-down");
  await visit("Hypertables");
  await page.locator("rect.lacking").first().waitFor();
  await shoot("map-node-down");
  await visit("Overview");
  await sees("tr", /public\.readings.*repair/);
  await shoot("repair");
  await sees(".tile", /1 of 3 downSurvives the loss of a data node: yes/);
});

test("without a quorum the console says so, and the admin port still shows the node", async () => {
  cluster.nodes.an3.child.kill("SIGKILL");
  await sees(".tile", /1 of 3 downSurvives the loss of an access node: no/);
  cluster.nodes.an2.child.kill("SIGKILL");
  await sees(".problem", "reaches no quorum");
  await page.locator(".tile").first().waitFor({ state: "detached" });
  await shoot("no-quorum");
  assert.deepEqual(faults, []);
  await page.goto(`http://${cluster.nodes.an1.admin}/`);
  await sees("td", "no quorum");
  await shoot("admin");
  await visit("Open the console");
  await sees("button", "Log in");
  await shoot("login");
});
