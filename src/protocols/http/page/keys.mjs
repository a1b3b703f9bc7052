// Lists the keys and folders of the current folder, and follows their changes.

/** @import { Database, FolderEntry, KeyEntry, Listing } from "./types.mjs" */
import { awaitChange, describe, get } from "./api.mjs";
import { bytesOf, fromUrl, toUrl } from "./bytes.mjs";
import { element, fill, fillTable, find, findAs, onButton, tableRow } from "./dom.mjs";
import { createKey, editKey } from "./editor.mjs";
import { duration, foldersOf, keyCount, keyName, printable, size } from "./format.mjs";
import { openHistory } from "./history.mjs";
import { mayRead, own } from "./login.mjs";
import { announce, on, poll } from "./poll.mjs";
import { forgetPreviews, loadPreviews, previewOf } from "./previews.mjs";
import { folderLink, prefixLink, replaceRoute, route } from "./route.mjs";

const ROWS = 20;
const filterField = findAs(HTMLInputElement, "#prefix");

/** The first key of each page up to the current one, percent-encoded. */
let starts = [""];
/** The first key of the next page, or empty. */
let nextStart = "";
/** Keys that have changed after this revision are highlighted. */
let listedRevision = Infinity;

function readablePrefixes() {
  const prefixes = own && !own.may_read ? own.rights.flatMap((right) => right.readable_prefix ?? []) : [];
  return [...new Set(prefixes.map(bytesOf))];
}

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
  const readable = readablePrefixes().at(0);
  if (!route.prefix && readable) return replaceRoute(prefixLink(readable));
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
  find("#past").toggleAttribute("disabled", !route.prefix);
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
function keyRow(entry) {
  const { key, value_bytes, mod_revision, ttl_ms, lease } = entry;
  const preview = previewOf(entry);
  const id = toUrl(bytesOf(key));
  const cells = [
    element("button", { class: "name", value: id }, relativeName(bytesOf(key))),
    preview === undefined ? element("span", { class: "dim" }, "large value") : element("code", {}, preview),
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
    fill("#note", "You may not list these keys. The view Access shows your rights.");
    return;
  }
  const prefix = toUrl(route.prefix);
  const start = starts.at(-1);
  /** @type {Listing} */
  const listing = await get(`v1/folder?prefix=${prefix}&from=${start}&limit=${ROWS}`, signal);
  const keys = listing.entries.filter((entry) => "key" in entry);
  await loadPreviews(keys, signal);
  showListing(listing);
  // Lifetimes run down and are renewed without an event.
  if (keys.some(({ ttl_ms }) => ttl_ms !== null)) return;
  const end = nextStart && `&before=${nextStart}`;
  await awaitChange(`v1/watch?prefix=${prefix}&start=${start}${end}&from=${listing.revision + 1}`, signal);
}

/** @param {Database[]} databases */
function showShortcuts(databases) {
  const links = readablePrefixes().map((prefix) => element("a", { class: "badge", href: prefixLink(prefix) }, keyName(prefix)));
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

export function startKeys() {
  on("login", forgetPreviews);
  on("route", enterFolder);
  on("rights", enterFolder);
  filterField.addEventListener("input", () => replaceRoute(folderLink(route.folder, filterField.value)));
  find("#next").addEventListener("click", () => nextStart && turnTo([...starts, nextStart]));
  find("#back").addEventListener("click", () => starts.length > 1 && turnTo(starts.slice(0, -1)));
  find("#new").addEventListener("click", () => createKey(route.folder, route.filter));
  find("#past").addEventListener("click", () => openHistory(route.prefix));
  onButton("#entries", (key) => editKey(fromUrl(key)));
  poll(1000, ["route", "keys"], refreshListing, (error) => fill("#note", `The list is not current. ${describe(error)}`));
  poll(5000, ["keys"], refreshShortcuts, () => showShortcuts([]));
}
