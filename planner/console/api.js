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
/**
 * @typedef {object} Preview
 * @property {string} table As SQL names it.
 * @property {string | null} create The statement for a table that does not exist yet.
 * @property {string} format
 * @property {number} rowCount
 * @property {string | null} time The time column of a new hypertable.
 * @property {string[]} notes
 * @property {{ name: string, quoted: string, type: string }[]} columns
 * @property {(string | null)[][]} rows The first ones.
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

/** What the role may see of other roles. */
export const rights = { isSuperuser: false, seesStatements: false };

/** @param {Partial<Login>} changes */
export function setLogin(changes) {
  login = { ...login, ...changes };
}

export const currentDatabase = () => login.database;

/**
 * @param {object} request
 * @param {{ signal?: AbortSignal, database?: string }} [options]
 * @returns {Promise<Result>}
 */
export function send(request, { signal, database = login.database } = {}) {
  return post(`sql?${new URLSearchParams({ database })}`, "application/json", JSON.stringify(request), signal);
}

/**
 * Previews or loads a file.
 * @param {File} file
 * @param {string[][]} options Names and values.
 * @param {{ signal?: AbortSignal, database?: string }} request
 * @returns {Promise<Preview>}
 */
export function upload(file, options, { signal, database = login.database }) {
  const query = new URLSearchParams([["database", database], ["file", file.name], ...options]);
  return post(`load?${query}`, "application/octet-stream", file, signal);
}

/**
 * @param {string} url
 * @param {string} type
 * @param {BodyInit} content
 * @param {AbortSignal} [signal]
 */
async function post(url, type, content, signal) {
  const pair = new TextEncoder().encode(`${login.role}:${login.password}`);
  const headers = { "content-type": type, authorization: `Basic ${btoa(String.fromCodePoint(...pair))}` };
  let response, body;
  try {
    response = await fetch(url, { method: "POST", headers, body: content, signal });
    body = await response.json();
  } catch {
    const hint = content instanceof File ? "Or the file cannot be read: choose it again if it has changed." : undefined;
    throw new SqlError({ message: "This access node does not answer.", hint });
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
