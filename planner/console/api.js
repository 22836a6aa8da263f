// The requests of the page. The password lives only in this module's memory, and goes with every request.

/** @typedef {{ role: string, password: string, database: string }} Login */
/** @typedef {{ name: string, type: number }} Column */
/**
 * @typedef {object} Result
 * @property {Column[]} columns
 * @property {(string | null)[][]} rows Values as psql shows them.
 * @property {boolean} isCut Whether the statement has more rows.
 * @property {string | null} tag The command tag of a statement without rows.
 * @property {string[]} notices
 */
/** @typedef {Record<string, string>} Row A row of a view, in which NULL is the empty text. */

/** Time after which a view counts as failed. A node without a quorum says so sooner. */
const VIEW_WAIT_MS = 20_000;

export class SqlError extends Error {
  /** @param {{ message: string, sqlstate?: string, detail?: string, hint?: string, position?: number }} fields */
  constructor(fields) {
    super(fields.message);
    this.fields = fields;
  }
}

/** @type {Login} */
let login = { role: "", password: "", database: "" };

/** @param {Partial<Login>} changes */
export function setLogin(changes) {
  login = { ...login, ...changes };
}

/**
 * @param {object} request
 * @param {{ signal?: AbortSignal, database?: string }} [options]
 * @returns {Promise<Result>}
 */
export async function send(request, { signal, database = login.database } = {}) {
  const pair = new TextEncoder().encode(`${login.role}:${login.password}`);
  const headers = { "content-type": "application/json", authorization: `Basic ${btoa(String.fromCodePoint(...pair))}` };
  let response, body;
  try {
    const url = `sql?${new URLSearchParams({ database })}`;
    response = await fetch(url, { method: "POST", headers, body: JSON.stringify(request), signal });
    body = await response.json();
  } catch {
    throw new SqlError({ message: "This access node does not answer." });
  }
  if (!response.ok) throw new SqlError(body);
  return body;
}

/**
 * Runs a query of `queries.sql`.
 * @param {string} name
 * @param {...string} parameters
 * @returns {Promise<Row[]>}
 */
export async function view(name, ...parameters) {
  const { columns, rows } = await send({ view: name, parameters }, { signal: AbortSignal.timeout(VIEW_WAIT_MS) });
  return rows.map((row) => Object.fromEntries(columns.map((column, at) => [column.name, row[at] ?? ""])));
}
