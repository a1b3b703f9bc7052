// Formats numbers, times, keys and values for people.

/** @import { Binary, JsonBytes } from "./bytes.mjs" */
import { textOf, toHex } from "./bytes.mjs";

/** @type {Record<string, string>} */
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** The prefix of one of Redis's databases 1 to 15. */
const DATABASE = /\xff{12}redis\/(\d+)\//;
const ALL_DATABASES = /\xff{12}redis\/$/;

/** @param {number} number */
export const count = (number) => Math.round(number).toLocaleString("en");

/** @param {number} number */
export const compact = (number) => number.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {number} keys */
export const keyCount = (keys) => (keys === 1 ? "1 key" : `${count(keys)} keys`);

/** @param {number} us */
export function latency(us) {
  if (us < 999.5) return `${count(us)} µs`;
  return us < 999_500 ? `${compact(us / 1e3)} ms` : `${compact(us / 1e6)} s`;
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 2 * 3600) return `${count(seconds / 60)} min`;
  return seconds < 2 * 86400 ? `${count(seconds / 3600)} h` : `${count(seconds / 86400)} days`;
}

/** @param {number | null} bytes */
export function size(bytes) {
  if (bytes === null) return "unknown";
  if (bytes < 1024) return `${bytes} B`;
  const power = Math.min(4, Math.floor(Math.log2(bytes) / 10));
  return `${(bytes / 1024 ** power).toFixed(1)} ${"KMGT"[power - 1]}iB`;
}

/**
 * Swedish dates have the order of ISO 8601.
 * @param {number} ms
 */
export const day = (ms) => new Date(ms).toLocaleDateString("sv");

/**
 * The local time, with the date unless that is today.
 * @param {number} ms
 */
export function moment(ms) {
  const time = new Date(ms).toLocaleTimeString("sv");
  return day(ms) === day(Date.now()) ? time : `${day(ms)} ${time}`;
}

/** @param {string} text */
export const capitalized = (text) => text.replace(/^ttl\b|^./, (start) => start.toUpperCase());

/**
 * Escapes invisible characters, so that they can't hide or reorder text.
 * @param {JsonBytes} value
 */
export function printable(value, lengthMax = 200) {
  const text = typeof value === "string" ? value : `hex ${value.hex}`;
  const cut = text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text;
  return cut.replace(/(?! )[\p{C}\p{Z}]/gu, (hidden) => ESCAPES[hidden] ?? `\\u{${hidden.codePointAt(0)?.toString(16)}}`);
}

/**
 * A key or a part of it, with a database of Redis named by its number.
 * @param {Binary} key
 */
export function keyName(key) {
  const named = key
    .replace(ALL_DATABASES, "Redis databases")
    .replace(DATABASE, (prefix, number) => `Redis database ${number}${key.endsWith(prefix) ? "" : ": "}`);
  return printable(textOf(named) ?? named.replace(/[\x80-\xff]/g, (byte) => `\\x${toHex(byte)}`), Infinity);
}

/**
 * A key as an argument of a shell command. Returns null if the key can't be pasted, or would be taken for an option.
 * @param {Binary} key
 */
export function shellWord(key) {
  const text = textOf(key);
  if (text === null || text !== printable(text, Infinity) || text.startsWith("-")) return null;
  return /^[\w/.=:@%+,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/**
 * Splits a prefix after each slash. The prefix of a database counts as one folder.
 * @param {Binary} prefix
 */
export const foldersOf = (prefix) => prefix.match(new RegExp(`[^/]*?${DATABASE.source}|[^/]*/|[^/]+`, "g")) ?? [];

/** @param {{stage: string, peer: number | null}} stage */
export const stageName = ({ stage, peer }) => stage.replaceAll("_", " ") + (peer ? `, node ${peer}` : "");
