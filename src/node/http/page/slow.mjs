// Shows the largest clients and the slow requests, of the whole cluster or of the chosen node.
//
// The live pages get no row among the clients. A node tells clients apart only by user and IP address. So the tables also hide
// a program with the browser's user and address, if it causes less load than the page. `raftkv slow` hides no client.

/** @import { Cluster, Share, SlowList, SlowRequest } from "./types.mjs" */
import { bytesOf } from "./bytes.mjs";
import { element, fill, fillTable, table, tableRow } from "./dom.mjs";
import { capitalized, count, keyName, latency, moment, printable, size, stageName } from "./format.mjs";
import { route } from "./route.mjs";

/** @typedef {SlowRequest & {id: number}} NodeRequest A request, and the node that its client has asked. */

const CLIENT_ROWS = 6;
const GROUP_ROWS = 10;

/** @param {Cluster} cluster */
export function showClientsAndSlowRequests({ reports }) {
  const all = [...reports.values()].flatMap((report) => report?.slow ?? []).sort((a, b) => a.id - b.id);
  const lists = all.filter(({ id }) => route.node === null || id === route.node);
  showClients(lists);
  showPeaks(lists);
  showSlowRequests(lists);
}

/** @param {Share} share */
const isPage = ({ protocol }) => protocol === "page";

/**
 * @template {Share} T
 * @param {T[]} shares
 */
function costliestClients(shares) {
  const clients = shares.filter((share) => !isPage(share));
  return clients.sort((a, b) => b.cost_bytes_per_second - a.cost_bytes_per_second).slice(0, CLIENT_ROWS);
}

/** @param {Share} share */
function clientCell({ user, address, protocol, usual_request }) {
  const name = [user && printable(user), address].filter(Boolean).join(" at ") || "(not shown)";
  const habits = [protocol, usual_request && `mostly ${printable(usual_request)}`].filter(Boolean).join(", ");
  return element("span", {}, `${name} `, element("small", {}, habits));
}

/**
 * The cost of all of a node's work, also of the clients that its list omits.
 * @param {SlowList} list
 */
function totalCost({ shares }) {
  const sum = (/** @type {number[]} */ numbers) => numbers.reduce((total, number) => total + number, 0);
  const listedRatio = Math.min(1, sum(shares.map((share) => share.ratio)));
  return listedRatio && sum(shares.map((share) => share.cost_bytes_per_second)) / listedRatio;
}

/** @param {SlowList[]} lists */
function showClients(lists) {
  const total = lists.reduce((sum, list) => sum + totalCost(list), 0);
  const percent = (/** @type {Share} */ share) => (total ? (100 * share.cost_bytes_per_second) / total : 0).toFixed(1);
  const shares = lists.flatMap(({ id, shares }) => shares.map((share) => ({ ...share, id })));
  const rows = costliestClients(shares).map((share) =>
    tableRow([clientCell(share), `${share.id}`, `${percent(share)} %`, `${size(share.cost_bytes_per_second)}/s`]),
  );
  fillTable("#clients", rows);
  const method = "Estimated shares of the chosen nodes' work. Scans, scripts and TLS handshakes count as bytes too.";
  const pageBytes = shares.filter(isPage).reduce((sum, share) => sum + share.cost_bytes_per_second, 0);
  const pages = pageBytes ? ` Live pages cost ${size(pageBytes)}/s.` : "";
  fill("#clients p", (rows.length ? method : "No client causes measurable load.") + pages);
}

/** @param {SlowList[]} lists */
function showPeaks(lists) {
  const peaks = lists.flatMap(({ id, peak_shares }) => (peak_shares ?? []).map((peak) => ({ ...peak, id })));
  const rows = costliestClients(peaks).map((peak) =>
    tableRow([clientCell(peak), `${peak.id}`, moment(peak.peak_ms), `${size(peak.cost_bytes_per_second)}/s`]),
  );
  fillTable("#peaks", rows);
  fill("#peaks p", rows.length ? "" : "No node reports a client with measurable load.");
}

/**
 * Requests with the same text form a group. Without a known cause, the largest stage is the best hint.
 * @param {SlowRequest} slow
 */
function causeOf({ cause, cause_node, largest_stage }) {
  if (cause === "unknown" && largest_stage) return `unknown, mostly in ${stageName(largest_stage)} on node ${largest_stage.node}`;
  return cause.replaceAll("_", " ") + (cause_node ? `, node ${cause_node}` : "");
}

/** @param {NodeRequest} slow */
function requestRow({ id, arrived_ms, took_ns, command, key, key_is_cut, client, user, stages }) {
  const request = key === null ? command : `${command} ${keyName(bytesOf(key))}${key_is_cut ? "…" : ""}`;
  const sender = [user && printable(user), client].filter(Boolean).join(" at ");
  const title = stages.map((span) => `node ${span.node}: ${stageName(span)} ${latency(span.took_ns / 1000)}`).join("\n");
  return tableRow([element("code", {}, request), moment(arrived_ms), `${id}`, latency(took_ns / 1000), sender], { title });
}

/**
 * @param {string} cause
 * @param {NodeRequest[]} requests the newest first
 */
function causeGroup(cause, requests) {
  const slowest = [...requests].sort((a, b) => b.took_ns - a.took_ns).slice(0, GROUP_ROWS);
  const [last, first] = [requests[0], requests[requests.length - 1]].map(({ arrived_ms }) => moment(arrived_ms));
  const took = latency(slowest[0].took_ns / 1000);
  const amount = requests.length === 1 ? `1 request, ${took}` : `${count(requests.length)} requests, up to ${took}`;
  const summary = element(
    "summary",
    {},
    element("b", {}, capitalized(cause)),
    element("span", {}, ` · ${amount} · ${first === last ? last : `${first} to ${last}`}`),
    element("small", {}, slowest[0].sentence),
  );
  const rows = table(["Slowest requests", "Local time", "Node", "Took", "Client"], slowest.map(requestRow));
  return element("details", { "data-id": cause }, summary, rows);
}

/** @param {SlowList[]} lists */
function showSlowRequests(lists) {
  const all = lists.flatMap(({ id, requests }) => requests.map((request) => ({ ...request, id })));
  /** @type {Map<string, NodeRequest[]>} */
  const groups = new Map();
  for (const request of all.sort((a, b) => b.arrived_ms - a.arrived_ms)) {
    const cause = causeOf(request);
    groups.set(cause, [...(groups.get(cause) ?? []), request]);
  }
  fill("#causes", ...[...groups].map(([cause, requests]) => causeGroup(cause, requests)));
  const nodes = `on node ${lists.map(({ id }) => id).join(", ")}`;
  const summary = all.length ? `${count(all.length)} listed ${nodes}. raftkv slow shows all, with their stages.` : `None ${nodes}.`;
  fill("#slow > p", lists.length ? summary : "No node has reported yet.");
}
