// The dialog that lists the versions of one key, and restores one of them.

/** @import { Binary } from "./bytes.mjs" */
/** @import { Version } from "./types.mjs" */
import { describe, describeFailedWrite, get, write } from "./api.mjs";
import { bytesOf, toUrl } from "./bytes.mjs";
import { element, fill, fillTable, find, findAs, onButton, tableRow } from "./dom.mjs";
import { keyName, moment, printable, shellWord } from "./format.mjs";
import { on } from "./poll.mjs";

const PAGE_VERSIONS = 50;
const TOOLTIP_LENGTH_MAX = 2000;
const dialog = findAs(HTMLDialogElement, "#history");

/**
 * The newest version comes first. `next` is the address of the older versions. `oldest` is the oldest readable revision.
 * @type {{key: Binary, versions: Version[], oldest: number, next?: string, onRestored: (() => void) | null} | undefined}
 */
let shown;

/**
 * @param {Binary} key
 * @param {(() => void) | null} onRestored Null if the user may not restore a version.
 */
export function openHistory(key, onRestored) {
  shown = { key, versions: [], oldest: 0, next: `v1/history?key=${toUrl(key)}&limit=${PAGE_VERSIONS}`, onRestored };
  fill("#history-title", `History of ${keyName(key)}`);
  fillTable("#versions", []);
  fill("#reach");
  dialog.showModal();
  loadOlder();
}

/**
 * @param {Version} version
 * @param {number} position
 */
function versionRow({ revision, date, author, user, change, value }, position) {
  const details = [`${revision}`, date ? moment(Date.parse(date)) : "unknown", user === null ? `(${author})` : printable(user)];
  if (value === null) return tableRow([element("span", { class: "dim" }, `(${change})`), ...details, ""]);
  const attributes = { type: "button", value: `${position}`, "aria-label": `Restore revision ${revision}` };
  const button = shown?.onRestored ? element("button", attributes, "Restore") : "";
  const action = position ? button : element("span", { class: "badge dim" }, "current");
  return tableRow([element("code", { title: printable(value, TOOLTIP_LENGTH_MAX) }, printable(value)), ...details, action]);
}

async function loadOlder() {
  const history = shown;
  if (!history?.next) return;
  find("#older").hidden = true;
  fill("#history-error");
  try {
    /** @type {{versions: Version[], next: string | null, oldest_revision: number}} */
    const { versions, next, oldest_revision } = await get(history.next);
    if (history !== shown) return;
    history.versions.push(...versions);
    history.oldest = oldest_revision;
    history.next = next?.slice(1);
    fillTable("#versions", history.versions.map(versionRow));
    const reach = oldest_revision ? `The history begins after revision ${oldest_revision}.` : "";
    fill("#reach", history.versions.length ? reach : `This key has no versions. ${reach}`);
  } catch (error) {
    if (history !== shown) return;
    fill("#history-error", describe(error));
  }
  find("#older").hidden = !history.next || !history.versions.length;
}

/**
 * The page can't give an absent key its old lifetime, and must not make it permanent.
 * @param {NonNullable<typeof shown>} history
 * @param {number} revision
 * @returns {Promise<string | null>} The reason why the page does not bring this version back, or null if it may.
 */
async function refusalOfUndelete({ key, versions, oldest }, revision) {
  // The oldest version may be older than the history.
  const readable = Math.max(revision, oldest);
  try {
    const { permanent } = await get(`v1/history?key=${toUrl(key)}&permanent_at=${readable}`);
    if (permanent && versions[0].change !== "expired") return null;
  } catch (error) {
    return describe(error);
  }
  const command = `raftkv revert ${shellWord(key) ?? "KEY"} --exact --to ${readable}`;
  return `This key had a TTL or lease, and the page would make it permanent. Use the command line: ${command}`;
}

/** @param {number} position */
async function restore(position) {
  const history = shown;
  if (!history) return;
  const { revision, value } = history.versions[position];
  const [newest] = history.versions;
  const expected = newest.value === null ? 0 : newest.revision;
  const refusal = expected ? null : await refusalOfUndelete(history, revision);
  if (history !== shown || !dialog.open) return;
  if (refusal) return fill("#history-error", `Nothing was written. ${refusal}`);
  const expiry = expected ? "The key keeps its current TTL or lease." : "The key will be permanent.";
  if (value === null || !confirm(`Restore ${keyName(history.key)} to its value at revision ${revision}? ${expiry}`)) return;
  try {
    await write(history.key, expected, bytesOf(value));
    if (history !== shown || !dialog.open) return;
    dialog.close();
    history.onRestored?.();
  } catch (error) {
    if (history === shown) fill("#history-error", describeFailedWrite(error, expected));
  }
}

export function closeHistory() {
  shown = undefined;
  dialog.close();
}

export function startHistory() {
  on("login", closeHistory);
  find("#older").addEventListener("click", loadOlder);
  onButton("#versions", (position) => restore(Number(position)));
}
