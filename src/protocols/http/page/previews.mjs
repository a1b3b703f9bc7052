// Fetches the values that the list of keys shows. A value is fetched again only after it has changed.

/** @import { JsonBytes } from "./bytes.mjs" */
/** @import { KeyEntry } from "./types.mjs" */
import { send } from "./api.mjs";
import { bytesOf } from "./bytes.mjs";
import { printable } from "./format.mjs";

/** The node sends only whole values, so this bounds the load of a list whose keys keep changing. */
const VALUE_BYTES_MAX = 32 * 1024;

/** @type {Map<string, string>} */
const previews = new Map();

/** @param {KeyEntry} entry */
const versionOf = ({ key, mod_revision }) => `${mod_revision} ${bytesOf(key)}`;

/**
 * Returns undefined for a large value.
 * @param {KeyEntry} entry
 */
export const previewOf = (entry) => previews.get(versionOf(entry));

export const forgetPreviews = () => previews.clear();

/**
 * @param {KeyEntry[]} entries
 * @param {AbortSignal} signal
 */
export async function loadPreviews(entries, signal) {
  const listed = entries.map(versionOf);
  for (const version of previews.keys()) {
    if (!listed.includes(version)) previews.delete(version);
  }
  const missing = entries.filter((entry) => entry.value_bytes <= VALUE_BYTES_MAX && !previews.has(versionOf(entry)));
  if (!missing.length) return;
  const body = `{"then": ${JSON.stringify(missing.map(({ key }) => ({ get: key })))}}`;
  const response = await send("v1/txn", { method: "POST", body, signal });
  /** @type {{results: {value?: JsonBytes}[]}} */
  const { results } = await response.json();
  missing.forEach((entry, at) => previews.set(versionOf(entry), printable(results[at].value ?? "")));
}
