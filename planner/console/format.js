// Numbers and times as people read them, and results as CSV.

/** @import { Result } from "./api.js" */

/** The OIDs of smallint, integer, bigint, real, double precision and numeric. */
export const NUMBER_TYPES = new Set([21, 23, 20, 700, 701, 1700]);
/** The OIDs of date, timestamp and timestamptz. */
export const TIME_TYPES = new Set([1082, 1114, 1184]);
/** The OIDs of types in which a leading minus is a sign: those above, interval, json and jsonb. */
const SIGNED_TYPES = new Set([...NUMBER_TYPES, ...TIME_TYPES, 1186, 114, 3802]);

const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const WHOLE = new Intl.NumberFormat("en");
const ROUNDED = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {string} text */
export const number = (text) => (text === "" ? NaN : Number(text));
/** @param {number} value */
export const short = (value) => (Number.isFinite(value) ? SHORT.format(value) : "–");
/** @param {number} share */
export const percent = (share) => (Number.isFinite(share) ? `${Math.round(share * 100)} %` : "–");

/**
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun) => `${WHOLE.format(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {string} type */
export const shortType = (type) => type.replace("timestamp with time zone", "timestamptz");

/** @param {number} count */
export function bytes(count) {
  if (!Number.isFinite(count)) return "–";
  const power = Math.min(5, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${ROUNDED.format(count / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

/** @type {[number, string][]} */
const UNITS = [
  [86_400_000, "d"],
  [3_600_000, "h"],
  [60_000, "min"],
  [1000, "s"],
];

/**
 * @param {number} ms
 * @param {Intl.NumberFormat} [digits]
 */
export function duration(ms, digits = ROUNDED) {
  if (!Number.isFinite(ms)) return "–";
  const [size, unit] = UNITS.find(([least]) => ms >= least) ?? [1, "ms"];
  return `${digits.format(ms / size)} ${unit}`;
}

const INTEGER = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/**
 * The distance between two times of the server, whose clock may differ from the browser's.
 * @param {string} text
 * @param {string} now
 */
export function relative(text, now) {
  const ms = time(text) - time(now);
  if (!Number.isFinite(ms)) return "–";
  const distance = duration(Math.max(Math.abs(ms), 1000), INTEGER);
  return ms > 0 ? `in ${distance}` : `${distance} ago`;
}

/**
 * Milliseconds since 1970 of a date or timestamp in ISO style, or NaN. One without a zone counts as UTC.
 * @param {string} text
 */
export function time(text) {
  const parts = /^(\d{4}-\d\d-\d\d)(?: ([\d:.]+))?(?:([+-]\d\d)(:\d\d)?)?$/.exec(text);
  if (!parts) return NaN;
  const [, day, clock = "00:00", hours = "+00", minutes = ":00"] = parts;
  return Date.parse(`${day}T${clock}${hours}${minutes}`);
}

/**
 * A result by RFC 4180. A text that a spreadsheet would run as a formula gets an apostrophe before it.
 * @param {Result} result
 */
export function csv({ columns, rows }) {
  /** @param {string} text */
  const quoted = (text) => `"${text.replaceAll('"', '""')}"`;
  /** @param {string} text */
  const guarded = (text) => quoted(text.replace(/^(?=\s*[=+\-@]|[\t\r\n])/, "'"));
  /** @type {(value: string | null, at: number) => string} */
  const field = (value, at) => {
    if (value === null || NUMBER_TYPES.has(columns[at].type)) return value ?? "";
    return SIGNED_TYPES.has(columns[at].type) ? quoted(value) : guarded(value);
  };
  const lines = [columns.map((column) => guarded(column.name)), ...rows.map((row) => row.map(field))];
  return lines.map((line) => `${line.join(",")}\r\n`).join("");
}
