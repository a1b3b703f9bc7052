// Logs in and out, and knows the user's rights. The only stored secret is a short-lived token in the tab's session storage.

/** @import { OwnUser } from "./types.mjs" */
import { ApiError, authorization, describe, get, send, setAuthorization } from "./api.mjs";
import { bytesOf, toUrl } from "./bytes.mjs";
import { fill, find, findAs } from "./dom.mjs";
import { printable } from "./format.mjs";
import { announce, on } from "./poll.mjs";
import { folderLink, replaceRoute, route } from "./route.mjs";

/** One proxy may serve several clusters below different paths. */
const TOKEN_ITEM = `raftkv-token:${location.pathname}`;
const BUSY_ATTEMPTS = 10;
const BUSY_PAUSE_MS = 300;

const dialog = findAs(HTMLDialogElement, "#login");
const nameField = findAs(HTMLInputElement, "#user");
const secretField = findAs(HTMLInputElement, "#password");

/**
 * The page sends only requests that these rights allow, because the node logs and counts each refusal.
 * @type {OwnUser | undefined}
 */
export let own;

/**
 * @param {string} prefix
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>}
 */
export async function mayRead(prefix, signal) {
  return own?.may_read || (await get(`v1/user?prefix=${toUrl(prefix)}`, signal)).may_read;
}

/** @param {AbortSignal} signal */
export async function refreshRights(signal) {
  if (dialog.open && !own) return;
  /** @type {OwnUser} */
  const latest = await get("v1/user", signal).catch((error) => {
    // A node that has just lost its leader still has a status.
    if (own && error instanceof ApiError) return own;
    throw error;
  });
  find("#dismiss").hidden = latest.authentication === "on" && (latest.user === null || authorization !== "");
  if (latest.user === null && latest.authentication === "on") return requireLogin();
  if (JSON.stringify(latest) === JSON.stringify(own)) return;
  if (own) clearPrivate("main");
  own = latest;
  find("#account").hidden = !own.takes_logins && !authorization;
  fill("#account", authorization ? `Log out ${printable(own.user ?? "")}` : "Log in");
  announce("rights");
}

/** Returns null if the browser forbids storage. A reload then ends the login. */
function tabStorage() {
  try {
    return sessionStorage;
  } catch {
    return null;
  }
}

/** @param {string} selector */
function clearPrivate(selector) {
  for (const part of document.querySelectorAll(`${selector} [data-private]`)) part.replaceChildren();
}

/** @param {string} header */
function switchLogin(header) {
  own = undefined;
  tabStorage()?.removeItem(TOKEN_ITEM);
  find("#account").hidden = true;
  setAuthorization(header);
  clearPrivate("body");
}

/** @param {string} reason */
function showForm(reason) {
  fill("#denial", reason);
  if (!dialog.open) dialog.showModal();
}

/** Keeps the route, so that the user can go on after the login. */
function requireLogin() {
  const reason = authorization ? "Your login has ended. Log in again." : "";
  switchLogin("");
  showForm(reason);
}

function logOut() {
  switchLogin("");
  nameField.value = "";
  find("#to-keys").setAttribute("href", folderLink(""));
  replaceRoute(`#${route.view}`);
}

/**
 * Returns null if the credentials are valid, but the node issues no token for them, as for the rescue password.
 * @param {string} header
 * @returns {Promise<string | null>}
 */
async function requestToken(header) {
  const headers = { Authorization: header };
  for (let attempt = 1; ; attempt++) {
    try {
      const response = await send("v1/login", { method: "POST", headers });
      return (await response.json()).token;
    } catch (error) {
      if (!(error instanceof ApiError) || ![409, 503].includes(error.status)) throw error;
      if (error.code !== "busy" || attempt === BUSY_ATTEMPTS) break;
    }
    await new Promise((resolve) => setTimeout(resolve, BUSY_PAUSE_MS));
  }
  await send("v1/user", { headers });
  return null;
}

/** @param {Event} event */
async function logIn(event) {
  event.preventDefault();
  const name = nameField.value.trim();
  const secret = name ? secretField.value : secretField.value.trim();
  const basic = `Basic ${btoa(bytesOf(`${name}:${secret}`))}`;
  secretField.value = "";
  fill("#denial");
  try {
    const token = await requestToken(basic);
    dialog.close();
    switchLogin(token ? `Bearer ${token}` : basic);
    if (token) tabStorage()?.setItem(TOKEN_ITEM, token);
  } catch (error) {
    fill("#denial", describe(error));
    secretField.focus();
  }
}

export function startLogin() {
  const token = tabStorage()?.getItem(TOKEN_ITEM);
  if (token) setAuthorization(`Bearer ${token}`);
  on("rejected", requireLogin);
  dialog.addEventListener("submit", logIn);
  dialog.addEventListener("close", () => (secretField.value = ""));
  find("#dismiss").addEventListener("click", () => dialog.close());
  find("#account").addEventListener("click", () => (authorization ? logOut() : showForm("")));
}
