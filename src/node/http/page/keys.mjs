// Lists the keys and folders of the current folder, and follows their changes.

/** @import { Database, FolderEntry, KeyEntry, Listing } from "./types.mjs" */
import { awaitChange, describe, get, isAborted } from "./api.mjs";
import { bytesOf, toUrl } from "./bytes.mjs";
import { element, fill, fillTable, find, findAs, tableRow } from "./dom.mjs";
import { createKey } from "./editor.mjs";
import { duration, foldersOf, keyCount, keyName, printable, size } from "./format.mjs";
import { openHistory } from "./history.mjs";
import { mayRead, own } from "./login.mjs";
import { announce, on, poll } from "./poll.mjs";
import { folderLink, keyLink, prefixLink, pushRoute, replaceRoute, route } from "./route.mjs";

const ROWS = 20;
const filterField = findAs(HTMLInputElement, "#prefix");

/** The first key of each page up to the current one, percent-encoded. */
let starts = [""];
/** The first key of the next page, or empty. */
let nextStart = "";
/** Keys that have changed after this revision are highlighted. */
let listedRevision = Infinity;

/**
 * The prefixes or the single keys that the rights name, for a user who may not read all keys.
 * @param {"readable_prefix" | "readable_key"} kind
 */
function readable(kind) {
  const names = own && !own.may_read ? own.rights.flatMap((right) => right[kind] ?? []) : [];
  return [...new Set(names.map(bytesOf))];
}

/** A user whose rights name only single keys can't choose a new name. Such a user creates a key through its link. */
const mayNameKeys = () => !own || own.may_write || own.rights.some((right) => right.readable_key === null);

/** @param {string[]} pages */
function turnTo(pages) {
  starts = pages;
  nextStart = "";
  listedRevision = Infinity;
  announce("keys");
}

function showPager() {
  find("#back").toggleAttribute("disabled", starts.length < 2);
  find("#next").toggleAttribute("disabled", !nextStart);
}

function enterFolder() {
  if (route.view !== "keys") return;
  const first = readable("readable_prefix").at(0);
  if (!route.prefix && route.key === null && first) return replaceRoute(prefixLink(first));
  const links = [element("a", { href: folderLink("") }, "All keys")];
  let path = "";
  for (const name of foldersOf(route.folder)) {
    path += name;
    links.push(element("a", { href: folderLink(path) }, keyName(name)));
  }
  fill("#path", ...links);
  // The link that has the focus is about to disappear.
  if (document.activeElement?.closest("table")) find("#path").focus();
  if (filterField.value !== route.filter) filterField.value = route.filter;
  for (const button of ["#open", "#past"]) find(button).toggleAttribute("disabled", !route.prefix);
  find("#new").toggleAttribute("disabled", !mayNameKeys());
  fillTable("#entries", []);
  fill("#note", "Loading");
  turnTo([""]);
  showPager();
}

/** @param {string} key */
const relativeName = (key) => printable(keyName(key.slice(route.folder.length) || key));

/** @param {FolderEntry} entry */
function folderRow({ folder, keys }) {
  const prefix = bytesOf(folder);
  const link = element("a", { class: "name folder", href: folderLink(prefix) }, relativeName(prefix));
  return tableRow([link, "", keyCount(keys), "", ""], { "data-id": folderLink(prefix) });
}

/** @param {KeyEntry} entry */
function keyRow({ key, preview, value_bytes, mod_revision, ttl_ms, lease }) {
  const id = keyLink(bytesOf(key));
  const cells = [
    element("a", { class: "name key", href: id }, relativeName(bytesOf(key))),
    preview === undefined ? element("span", { class: "dim" }, "large value") : element("code", {}, printable(preview)),
    size(value_bytes),
    ttl_ms === null ? element("span", { class: "dim" }, "permanent") : `${lease ? "lease, " : ""}${duration(ttl_ms)} left`,
    `${mod_revision}`,
  ];
  return tableRow(cells, { "data-id": id, class: mod_revision > listedRevision ? "changed" : "" });
}

/** @param {Listing} listing */
function showListing({ entries, next, revision }) {
  const rows = entries.map((entry) => ("folder" in entry ? folderRow(entry) : keyRow(entry)));
  fillTable("#entries", rows);
  listedRevision = revision;
  nextStart = next?.match(/[?&]from=([^&]*)/)?.[1] ?? "";
  showPager();
  if (entries.length) {
    fill("#note", `Page ${starts.length}, live`);
  } else if (route.prefix || starts.length > 1) {
    fill("#note", "No keys here. To restore a deleted key, enter its name and choose History.");
  } else {
    fill("#note", "No keys yet. Add one here, or run: raftkv put greeting hello");
  }
}

/**
 * The watch only reports that the listing is out of date. So a busy folder costs the node one listing a second.
 * @param {AbortSignal} signal
 */
async function refreshListing(signal) {
  if (!own || route.view !== "keys") return;
  if (!(await mayRead(route.prefix, signal))) {
    fillTable("#entries", []);
    fill("#note", "You may not list these keys. To open one key, enter its name. The view Access shows your rights.");
    return;
  }
  const prefix = toUrl(route.prefix);
  const start = starts.at(-1);
  /** @type {Listing} */
  const listing = await get(`v1/folder?prefix=${prefix}&from=${start}&limit=${ROWS}&previews`, signal);
  showListing(listing);
  // TTLs run down and are renewed without an event.
  if (listing.entries.some((entry) => "key" in entry && entry.ttl_ms !== null)) return;
  const end = nextStart && `&before=${nextStart}`;
  await awaitChange(`v1/watch?prefix=${prefix}&start=${start}${end}&from=${listing.revision + 1}`, signal);
}

/** @param {Database[]} databases */
function showShortcuts(databases) {
  const links = [
    ...readable("readable_prefix").map((prefix) => element("a", { class: "badge", href: prefixLink(prefix) }, keyName(prefix))),
    ...readable("readable_key").map((key) => element("a", { class: "badge", href: keyLink(key) }, `Key ${keyName(key)}`)),
  ];
  for (const { database, prefix, keys } of databases) {
    // Without a prefix, database 0 is the top folder.
    if (prefix === "") continue;
    links.push(
      element("a", { class: "badge", href: folderLink(bytesOf(prefix)) }, `Redis database ${database} · ${keyCount(keys)}`),
    );
  }
  fill("#shortcuts", ...links);
}

/** @param {AbortSignal} signal */
async function refreshShortcuts(signal) {
  if (own && route.view === "keys") showShortcuts((await get("v1/databases", signal)).databases);
}

function openNamedKey() {
  if (route.prefix) pushRoute(keyLink(route.prefix));
}

/** Offers Restore unless the node says that the user may not write the key. The node checks the write in any case. */
async function openNamedHistory() {
  const key = route.prefix;
  let mayWrite = true;
  try {
    mayWrite = own?.may_write || (await get(`v1/user?key=${toUrl(key)}`)).may_write;
  } catch (error) {
    if (isAborted(error)) return;
  }
  if (own && route.view === "keys" && route.prefix === key) openHistory(key, mayWrite ? () => {} : null);
}

export function startKeys() {
  on("route", enterFolder);
  on("rights", enterFolder);
  filterField.addEventListener("input", () => replaceRoute(folderLink(route.folder, filterField.value)));
  find("#next").addEventListener("click", () => nextStart && turnTo([...starts, nextStart]));
  find("#back").addEventListener("click", () => starts.length > 1 && turnTo(starts.slice(0, -1)));
  find("#new").addEventListener("click", () => createKey(route.folder, route.filter));
  find("#past").addEventListener("click", openNamedHistory);
  find("#open").addEventListener("click", openNamedKey);
  filterField.addEventListener("keydown", (event) => event.key === "Enter" && !event.isComposing && openNamedKey());
  poll(1000, ["route", "keys"], refreshListing, (error) => fill("#note", `The list is not current. ${describe(error)}`));
  poll(5000, ["keys"], refreshShortcuts, () => showShortcuts([]));
}
