// Reads a key for the editor. It does not touch the document.

/** @import { Binary } from "./bytes.mjs" */
/** @import { KeyEntry, OwnUser } from "./types.mjs" */
/** @import { EditableValue } from "./value.mjs" */
import { ApiError, get, send } from "./api.mjs";
import { fromArray, toUrl } from "./bytes.mjs";
import { duration } from "./format.mjs";
import { editable } from "./value.mjs";

/**
 * The state of a key on which the user's edit builds.
 * @typedef {object} Draft
 * @property {Binary | null} key Null for a new key, whose name the user types.
 * @property {Binary} folder The folder of a new key.
 * @property {string} name The suggested rest of a new key.
 * @property {number} revision The revision that the user saw, or 0 if the key is absent.
 * @property {EditableValue} value
 * @property {string} note
 * @property {"none" | "read" | "write"} access With "none", the note says why the key can't be opened.
 */

/**
 * @param {Binary} folder
 * @param {string} name
 * @returns {Draft}
 */
export function newDraft(folder, name) {
  return { key: null, folder, name, revision: 0, value: editable(""), note: "", access: "write" };
}

/**
 * @param {Binary} key
 * @param {string} reason
 * @returns {Draft}
 */
export const unreadableDraft = (key, reason) => ({ ...newDraft("", ""), key, note: reason, access: "none" });

/** @param {KeyEntry} entry */
function describeExpiry({ ttl_ms, lease }) {
  if (ttl_ms === null) return "This key is permanent.";
  if (lease) return `This key expires with the lease ${lease}, which has ${duration(ttl_ms)} left. Saving keeps the lease.`;
  return `This key expires in ${duration(ttl_ms)}. Saving keeps that deadline.`;
}

/**
 * Returns null if the key is absent.
 * @param {Binary} key
 */
async function readKey(key) {
  /** @type {{entries: KeyEntry[]}} */
  const { entries } = await get(`v1/folder?key=${toUrl(key)}`);
  const entry = entries.at(0);
  if (!entry) return null;
  try {
    const response = await send(`v1/kv/?key=${toUrl(key)}`);
    const value = editable(fromArray(new Uint8Array(await response.arrayBuffer())));
    // A proxy may weaken or drop the tag. The entry is no newer than the value, so its revision is a safe substitute.
    const revision = Number(response.headers.get("ETag")?.match(/\d+/)?.[0] ?? entry.mod_revision);
    return { revision, value, note: describeExpiry(entry) };
  } catch (error) {
    if (error instanceof ApiError && error.code === "absent") return null;
    throw error;
  }
}

/**
 * Needs rights only for this key, not for its folder.
 * @param {Binary} key
 * @returns {Promise<Draft>}
 */
export async function loadDraft(key) {
  /** @type {OwnUser} */
  const { may_read, may_write } = await get(`v1/user?key=${toUrl(key)}`);
  if (!may_read) return unreadableDraft(key, "You may not read this key. The view Access shows your rights.");
  const stored = (await readKey(key)) ?? { note: "This key does not exist." };
  const draft = { ...newDraft("", ""), key, ...stored };
  return may_write ? draft : { ...draft, access: "read", note: `${draft.note} You may read it, but not change it.` };
}
