// Shows the mode of authentication, and the users, roles and quotas that the node reveals to this user.

/** @import { Access, OwnUser } from "./types.mjs" */
import { describe, get } from "./api.mjs";
import { bytesOf } from "./bytes.mjs";
import { element, fill, fillTable, find, tableRow } from "./dom.mjs";
import { count, keyName, printable, size } from "./format.mjs";
import { own } from "./login.mjs";
import { poll } from "./poll.mjs";
import { keyLink, prefixLink, route } from "./route.mjs";

const MODES = {
  off: "Every client may do everything. To protect the cluster, read raftkv manual security#enable-authentication",
  trial: "The nodes allow all requests, and log those that they would refuse. raftkv auth enable enforces the rules.",
  on: "Each request needs a user with a role that allows it. Make changes with the commands raftkv user, role and quota.",
};

/** @param {string[]} names */
const list = (names) => names.map((name) => printable(name)).join(", ");

/** @param {OwnUser["rights"][number]} right */
function linkedGrant({ grants, readable_prefix, readable_key }) {
  if (readable_prefix !== null) return element("a", { href: prefixLink(bytesOf(readable_prefix)) }, grants);
  return readable_key ? element("a", { href: keyLink(bytesOf(readable_key)) }, grants) : grants;
}

/** @param {OwnUser} own */
function showRights({ user, home, rights }) {
  find("#rights").hidden = user === null;
  if (user === null) return;
  fill("#rights h2", `Rights of ${printable(user)}${home === null ? "" : `, within the home ${printable(home)}`}`);
  const rows = rights.map((right) => tableRow([printable(right.role), linkedGrant(right)]));
  fillTable("#rights", rows);
  fill("#rights .note", rows.length ? "" : "Your roles grant nothing.");
}

/** @param {Access} access */
function showUsers({ users, complete }) {
  const rows = users.map(({ name, roles, home, rate, has_password, tokens }) =>
    tableRow([
      printable(name),
      list(roles),
      home === null ? "" : element("code", {}, printable(home)),
      rate === null ? "" : `${count(rate)}/s`,
      has_password ? "yes" : "no",
      list(tokens),
    ]),
  );
  fillTable("#users", rows);
  const note = rows.length ? "" : "No users. Add one with raftkv user add.";
  fill("#users .note", complete ? note : "Only root sees the other users.");
}

/** @param {Access} access */
function showRoles({ roles, complete }) {
  const rows = roles.map(({ name, built_in, grants }) =>
    tableRow([
      element("span", {}, `${printable(name)} `, element("small", {}, built_in ? "built in" : "")),
      grants.length ? element("div", {}, ...grants.map((grant) => element("p", {}, grant))) : "nothing",
    ]),
  );
  fillTable("#roles", rows);
  const note = rows.length ? "" : "No roles. Add one with raftkv role add.";
  fill("#roles .note", complete ? note : "Only root sees the other roles.");
}

/**
 * @param {number} used
 * @param {number | null} limit
 * @param {(amount: number) => string} format
 */
function usage(used, limit, format) {
  if (limit === null) return `${format(used)}, no limit`;
  const meter = element("meter", { value: `${used}`, max: `${limit}`, high: `${0.9 * limit}`, "aria-hidden": "true" });
  return element("span", {}, `${format(used)} of ${format(limit)}`, meter);
}

/** @param {Access} access */
function showQuotas({ quotas }) {
  const rows = (quotas ?? []).map(({ prefix, bytes, bytes_max, keys, keys_max, used_ratio, nearly_full }) => {
    const warning = nearly_full ? element("b", { class: "badge warning" }, used_ratio >= 1 ? "full" : "nearly full") : "";
    const name = element("span", { class: "row" }, element("code", {}, keyName(bytesOf(prefix)) || "(all keys)"), warning);
    return tableRow([name, usage(bytes, bytes_max, size), usage(keys, keys_max, count)]);
  });
  fillTable("#quotas", rows);
  const note = rows.length ? "" : "No quotas. Add one with raftkv quota set.";
  fill("#quotas .note", quotas ? note : "The quotas need the role monitor.");
}

/** @param {AbortSignal} signal */
async function refresh(signal) {
  if (!own || route.view !== "access") return;
  const mode = own.authentication;
  fill("#mode h2", "Authentication ", element("b", { class: `badge ${mode === "on" ? "good" : "warning"}` }, mode));
  showRights(own);
  /** @type {Access} */
  const access = await get("v1/access", signal);
  fill("#mode p", MODES[mode]);
  showUsers(access);
  showRoles(access);
  showQuotas(access);
}

export function startAccess() {
  poll(5000, ["route", "rights"], refresh, (error) => fill("#mode p", `These lists are not current. ${describe(error)}`));
}
