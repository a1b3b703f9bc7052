// Keeps the view in the address, for reloads, links and the Back button.
//
// #overview, #overview/NODE, #access, #keys/FOLDER?FILTER, or #key/KEY for the editor above a list of keys.

/** @import { Binary } from "./bytes.mjs" */
import { bytesOf, fromUrl, textOf, toUrl } from "./bytes.mjs";
import { find } from "./dom.mjs";
import { announce } from "./poll.mjs";

/**
 * @typedef {object} Route
 * @property {string} view
 * @property {number | null} node The node that the overview shows. Null stands for the whole cluster.
 * @property {Binary} folder
 * @property {string} filter
 * @property {Binary} prefix The folder and the filter.
 * @property {Binary | null} key The key in the editor.
 */

const VIEWS = ["overview", "keys", "access"];

/** @type {Route} */
export let route = { view: "", node: null, folder: "", filter: "", prefix: "", key: null };
let shownAddress = location.href;
let mayLeave = () => true;

/** @returns {Route} */
function parse() {
  const [, name, path = "", query = ""] = location.hash.match(/^#(\w+)\/?([^?]*)\??(.*)/) ?? [];
  if (name === "key" && path) return routeOfKey(fromUrl(query ? `${path}?${query}` : path));
  const view = VIEWS.find((view) => view === name) ?? "overview";
  const node = view === "overview" && /^\d+$/.test(path) ? Number(path) : null;
  const folder = view === "keys" ? fromUrl(path) : "";
  const filter = textOf(fromUrl(query)) ?? "";
  return { view, node, folder, filter, prefix: folder + bytesOf(filter), key: null };
}

/**
 * The list from which the user has opened the key stays as it is. Otherwise the list shows the key's folder.
 * @param {Binary} key
 * @returns {Route}
 */
function routeOfKey(key) {
  if (route.view === "keys" && key.startsWith(route.prefix)) return { ...route, key };
  const folder = key.slice(0, key.lastIndexOf("/") + 1);
  return { view: "keys", node: null, folder, filter: "", prefix: folder, key };
}

/** @param {Binary} key */
export const keyLink = (key) => `#key/${toUrl(key)}`;

/** @param {Binary} folder */
export const folderLink = (folder, filter = "") => `#keys/${toUrl(folder)}${filter && `?${toUrl(bytesOf(filter))}`}`;

/**
 * The text after the last slash becomes the filter.
 * @param {Binary} prefix
 */
export function prefixLink(prefix) {
  const end = prefix.lastIndexOf("/") + 1;
  const filter = textOf(prefix.slice(end));
  return filter === null ? folderLink(prefix) : folderLink(prefix.slice(0, end), filter);
}

/**
 * Changes the address without a new entry in the browser's history.
 * @param {string} link
 */
export function replaceRoute(link) {
  history.replaceState(null, "", link);
  showRoute();
}

/**
 * Changes the address with a new entry in the browser's history.
 * @param {string} link
 */
export function pushRoute(link) {
  history.pushState(null, "", link);
  showRoute();
}

function showRoute() {
  const before = route;
  route = parse();
  shownAddress = location.href;
  for (const view of VIEWS) {
    find(`#${view}-view`).hidden = view !== route.view;
    find(`#to-${view}`).ariaCurrent = view === route.view ? "page" : null;
  }
  if (route.view === "keys") find("#to-keys").setAttribute("href", folderLink(route.folder, route.filter));
  /** @type {(keyof Route)[]} */
  const parts = ["view", "node", "folder", "filter"];
  if (parts.some((part) => route[part] !== before[part])) announce("route");
  announce("key");
}

/** The browser has changed the address already, and a script can't prevent that. So a refusal brings the old address back. */
function followAddress() {
  if (location.href === shownAddress) return;
  if (mayLeave()) {
    showRoute();
  } else {
    history.pushState(null, "", shownAddress);
  }
}

/** @param {() => boolean} guard Decides whether the user may go to another address of this page. */
export function startRoute(guard) {
  mayLeave = guard;
  window.addEventListener("hashchange", followAddress);
  showRoute();
}
