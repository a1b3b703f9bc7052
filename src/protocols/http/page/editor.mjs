// The dialog that creates, changes or deletes one key.

/** @import { Binary } from "./bytes.mjs" */
/** @import { KeyEntry } from "./types.mjs" */
/** @import { EditableValue } from "./value.mjs" */
import { describe, describeFailedWrite, get, isAborted, send, write } from "./api.mjs";
import { bytesOf, fromArray, toUrl } from "./bytes.mjs";
import { fill, find, findAs } from "./dom.mjs";
import { duration, keyName } from "./format.mjs";
import { openHistory } from "./history.mjs";
import { own } from "./login.mjs";
import { on } from "./poll.mjs";
import { editable } from "./value.mjs";

/**
 * @typedef {object} Draft
 * @property {Binary} base The key, or the folder of a new key.
 * @property {string} name The rest of a new key.
 * @property {number} revision The revision that the user saw, or 0 for a new key.
 * @property {EditableValue} value
 * @property {string} lifetime
 * @property {string | null | undefined} user
 */

const dialog = findAs(HTMLDialogElement, "#editor");
const nameField = findAs(HTMLInputElement, "#key");
const valueField = findAs(HTMLTextAreaElement, "#value");

/** @type {Draft | undefined} */
let draft;
/**
 * The draft that was open when the login expired. Only the same user gets it back.
 * @type {Draft | undefined}
 */
let suspended;
let isWriting = false;

/** @param {Draft} opened */
function open(opened) {
  draft = opened;
  const { base, name, revision, value, lifetime } = opened;
  fill("#editor-title", revision ? keyName(base) : `New key${base && ` in ${keyName(base)}`}`);
  fill("#format", value.label);
  fill("#lifetime", lifetime);
  fill("#refusal");
  nameField.value = name;
  valueField.value = value.text;
  find("#naming").hidden = revision > 0;
  find("#delete").hidden = !revision;
  find("#earlier").hidden = !revision;
  dialog.showModal();
}

/**
 * @param {Binary} folder
 * @param {string} name
 */
export function createKey(folder, name) {
  open({ base: folder, name, revision: 0, value: editable(""), lifetime: "", user: own?.user });
}

/** @param {KeyEntry} entry */
function describeLifetime({ ttl_ms, lease }) {
  if (ttl_ms === null) return "This key is permanent.";
  if (lease) return `This key expires with the lease ${lease}, which has ${duration(ttl_ms)} left. Saving keeps the lease.`;
  return `This key expires in ${duration(ttl_ms)}. Saving keeps that deadline.`;
}

/** @param {Binary} key */
export async function editKey(key) {
  try {
    /** @type {{entries: KeyEntry[]}} */
    const {
      entries: [entry],
    } = await get(`v1/folder?key=${toUrl(key)}`);
    const response = await send(`v1/kv/?key=${toUrl(key)}`);
    const value = editable(fromArray(new Uint8Array(await response.arrayBuffer())));
    // A proxy may weaken or drop the tag. The entry is no newer than the value, so its revision is a safe substitute.
    const revision = Number(response.headers.get("ETag")?.match(/\d+/)?.[0] ?? entry.mod_revision);
    const lifetime = entry ? describeLifetime(entry) : "";
    if (!dialog.open) open({ base: key, name: "", revision, value, lifetime, user: own?.user });
  } catch (error) {
    if (!isAborted(error)) alert(`${keyName(key)} can't be opened. ${describe(error)}`);
  }
}

/**
 * @param {string} verb
 * @param {Binary | null} value
 */
async function commit(verb, value) {
  if (!draft || isWriting) return;
  const written = draft;
  const key = written.base + bytesOf(nameField.value);
  if (!confirm(`${verb} ${keyName(key)}?`)) return;
  isWriting = true;
  try {
    await write(key, written.revision, value);
    if (draft === written) dialog.close();
  } catch (error) {
    if (draft === written) fill("#refusal", describeFailedWrite(error, written.revision));
  } finally {
    isWriting = false;
  }
}

/** @param {Event} event */
function save(event) {
  event.preventDefault();
  if (!draft) return;
  const value = draft.value.encode(valueField.value);
  if (value === null) return fill("#refusal", "Write each byte as two hexadecimal digits, such as 00 ff.");
  commit(draft.revision ? "Replace the value of" : "Create", value);
}

function suspend() {
  if (draft && dialog.open) suspended = { ...draft, name: nameField.value, value: { ...draft.value, text: valueField.value } };
  draft = undefined;
  nameField.value = "";
  valueField.value = "";
  dialog.close();
}

function resume() {
  if (suspended && suspended.user === own?.user) open(suspended);
  suspended = undefined;
}

export function startEditor() {
  on("login", suspend);
  on("rights", resume);
  dialog.addEventListener("submit", save);
  find("#delete").addEventListener("click", () => commit("Delete", null));
  find("#earlier").addEventListener("click", () => draft && openHistory(draft.base, () => dialog.close()));
  find("#cancel").addEventListener("click", () => dialog.close());
}
