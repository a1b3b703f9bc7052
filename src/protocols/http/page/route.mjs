// Keeps the view in the address, for reloads, links and the Back button: #overview, #access or #keys/FOLDER?FILTER.

/** @import { Binary } from "./bytes.mjs" */
import { bytesOf, fromUrl, textOf, toUrl } from "./bytes.mjs";
import { find } from "./dom.mjs";
import { announce } from "./poll.mjs";

const VIEWS = ["overview", "keys", "access"];

export let route = parse();

function parse() {
  const [, name, path = "", query = ""] = location.hash.match(/^#(\w+)\/?([^?]*)\??(.*)/) ?? [];
  const folder = fromUrl(path);
  const filter = textOf(fromUrl(query)) ?? "";
  return { view: VIEWS.find((view) => view === name) ?? "overview", folder, filter, prefix: folder + bytesOf(filter) };
}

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

export function showRoute() {
  route = parse();
  for (const view of VIEWS) {
    find(`#${view}-view`).hidden = view !== route.view;
    find(`#to-${view}`).ariaCurrent = view === route.view ? "page" : null;
  }
  if (route.view === "keys") find("#to-keys").setAttribute("href", location.hash);
  announce("route");
}
