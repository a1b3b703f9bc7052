// Shows the overview: backups and sizes, nodes, charts, events, clients and slow requests.

/** @import { Activity, Cluster, NodeStatus, Report, Sample, SlowList, SlowRequest } from "./types.mjs" */
import { bytesOf } from "./bytes.mjs";
import { drawChart, latencyScale, rateScale } from "./chart.mjs";
import { element, fill, fillTable, tableRow } from "./dom.mjs";
import { capitalized, count, day, duration, keyName, latency, moment, printable, size, stageName } from "./format.mjs";
import { backupsOf, membersOf } from "./health.mjs";

const SLOW_ROWS = 10;
// An outage that a node notices this soon after its own start may be older.
const FIRST_CONTACT_MS = 5000;

/** @param {Cluster} cluster */
export function showOverview(cluster) {
  const { status, activity, reports } = cluster;
  const lists = [...reports.values()].flatMap((report) => report?.slow ?? []).sort((a, b) => a.id - b.id);
  fill("#facts", ...backupFacts(cluster), ...storageFacts(cluster));
  fill("#nodes", ...membersOf(cluster).map((member) => nodeCard(member, cluster)));
  showCharts(activity);
  showEvents(activity);
  showClients(lists);
  showSlowRequests(lists);
  fill("#about", `cluster ${status.cluster.split(" ")[0]} · node ${status.id} · term ${status.term}`);
}

/**
 * @param {string} name
 * @param {string} value
 */
function fact(name, value, detail = "", tone = "") {
  const description = element("dd", {}, element("b", { class: tone }, value), element("small", {}, detail));
  return element("div", {}, element("dt", {}, name), description);
}

/** @param {Cluster} cluster */
function backupFacts(cluster) {
  const { last, continuous, hasAllReports } = backupsOf(cluster);
  const absent = hasAllReports ? "none" : "unknown";
  const taken = last
    ? fact("Last backup", `${duration(cluster.activity.now_ms - last.ended_ms)} ago`, `revision ${count(last.revision)}`)
    : fact("Last backup", continuous?.running ? "continuous" : absent, "", continuous?.running ? "" : "warning");
  const name = "Continuous backup";
  if (!continuous) return [taken, fact(name, hasAllReports ? "none seen" : absent, "since the nodes started", "dim")];
  if (continuous.running) return [taken, fact(name, `lag ${duration(continuous.lag_ms)}`, "running")];
  return [taken, fact(name, "stopped", `${duration(continuous.since_poll_ms)} ago`, "warning")];
}

/** @param {Cluster} cluster */
function storageFacts({ status: { keys, revision, storage, leader, applied, last }, activity }) {
  // After a restart, a node applies its log only once a leader names the commit. Its few keys would look like a loss.
  const isBehind = !leader && applied < last;
  if (isBehind) return [fact("Keys", "unknown", `has data up to log entry ${count(last)}, not fully applied`)];
  const stored = fact("Keys", count(keys), `revision ${count(revision)}`);
  if (!storage) return [stored];
  const { data_bytes, data_bytes_max, history_bytes, snapshot, certificate_expires_ms } = storage;
  return [
    stored,
    fact("Data", size(data_bytes), data_bytes_max ? `of ${size(data_bytes_max)}` : ""),
    fact("History", size(history_bytes), "in memory"),
    fact("Snapshot", snapshot?.taken_ms ? `${duration(activity.now_ms - snapshot.taken_ms)} ago` : "none"),
    certificate_expires_ms ? fact("TLS", "on", `certificate until ${day(certificate_expires_ms)}`) : fact("TLS", "off"),
  ];
}

/** @typedef {ReturnType<typeof membersOf>[number]} MemberState */

/**
 * A node's own problems are often about its peers, so they don't replace its role.
 * @param {MemberState} member
 * @param {Cluster} cluster
 */
function roleBadge({ id, role, problem, downBecause }, { status }) {
  if (downBecause || problem) return element("b", { class: "badge bad" }, downBecause ? "down" : "problem");
  if (id === status.leader?.id) return element("b", { class: "badge blue" }, "leader");
  return element("b", { class: "badge dim" }, role === "voter" ? "follower" : role);
}

/**
 * @param {MemberState} member
 * @param {Cluster} cluster
 */
function nodeCard(member, cluster) {
  const { id, address, lag, problem, ownProblems, report, downBecause, downSinceMs } = member;
  const title = element(
    "h2",
    { class: "grow" },
    `Node ${id} `,
    element("small", {}, id === cluster.status.id ? "this node" : ""),
  );
  const card = element("div", { class: "card" }, element("div", { class: "row" }, title, roleBadge(member, cluster)));
  const hasLag = typeof lag === "number" && !downBecause && !problem;
  const lines = [hasLag ? `${address} · lag ${count(lag)}` : address];
  if (report && !downBecause) lines.push(...reportLines(report));
  if (ownProblems.length) lines.push(ownProblems.length === 1 ? "reports a problem" : "reports problems");
  card.append(...lines.map((line) => element("p", { class: "note" }, line)));
  if (downSinceMs) {
    const { now_ms, started_ms } = cluster.activity;
    const since = downSinceMs - started_ms < FIRST_CONTACT_MS ? "Down since at least" : "Down since";
    card.append(element("p", { class: "bad" }, `${since} ${moment(downSinceMs)} (${duration(now_ms - downSinceMs)})`));
  }
  return card;
}

/**
 * Without a leader, the revision says nothing about a node's data.
 * @param {NodeStatus} status
 */
function describeData({ leader, has_data, last, revision }) {
  if (leader) return `revision ${count(revision)}`;
  return has_data ? `has data up to log entry ${count(last)}` : "empty";
}

/** @param {Report} report */
function reportLines({ status, storage }) {
  const lines = [`${describeData(status)} · up ${duration(status.uptime_ms)} · ${status.version}`];
  if (storage && status.leader) lines.push(`data ${size(storage.data_bytes)} · disk free ${size(storage.disk_free)}`);
  for (const [task, percent] of Object.entries(storage?.progress ?? {})) {
    if (percent !== null) lines.push(`${task} ${percent} %`);
  }
  return lines;
}

/** @param {Activity} activity */
function showCharts({ samples, interval_ms }) {
  const timeline = { timesMs: samples.map(({ at_ms }) => at_ms), intervalMs: interval_ms };
  /** @param {keyof Sample} field */
  const valuesOf = (field) => samples.map((sample) => sample[field]);
  drawChart("#rates", timeline, rateScale, [
    { name: "reads", style: "teal", values: valuesOf("reads_per_second") },
    { name: "writes", style: "blue", values: valuesOf("writes_per_second") },
    { name: "new revisions", style: "dim faint", values: valuesOf("revisions_per_second") },
    { name: "errors", style: "bad faint", values: valuesOf("errors_per_second") },
  ]);
  drawChart("#latency", timeline, latencyScale, [
    { name: "read p50", style: "teal", values: valuesOf("read_p50_us") },
    { name: "read p99", style: "teal faint", values: valuesOf("read_p99_us") },
    { name: "write p50", style: "blue", values: valuesOf("write_p50_us") },
    { name: "write p99", style: "blue faint", values: valuesOf("write_p99_us") },
  ]);
}

/** @param {Activity} activity */
function showEvents({ events }) {
  const items = events.map(({ at_ms, text }) =>
    element("li", {}, element("time", { class: "dim" }, moment(at_ms)), capitalized(text)),
  );
  fill("#events ol", ...items.reverse());
}

/** @param {SlowList[]} lists */
function showClients(lists) {
  const clients = lists.flatMap(({ id, shares }) => shares.map((share) => ({ ...share, id })));
  clients.sort((a, b) => b.cost_bytes_per_second - a.cost_bytes_per_second);
  const rows = clients.map(({ id, user, address, ratio, cost_bytes_per_second }) => {
    const client = [user && printable(user), address].filter(Boolean).join(" at ") || "(not shown)";
    return tableRow([client, `${id}`, `${(100 * ratio).toFixed(1)} %`, `${size(cost_bytes_per_second)}/s`]);
  });
  fillTable("#clients", rows);
  const method = "Estimated shares of each node's work. Scans, scripts and TLS handshakes count as bytes too.";
  fill("#clients p", rows.length ? method : "No client causes measurable load.");
}

/** @param {SlowRequest & {id: number}} slow */
function slowRow({ id, arrived_ms, took_ns, command, key, key_is_cut, client, user, stages, sentence }) {
  const request = key === null ? command : `${command} ${keyName(bytesOf(key))}${key_is_cut ? "…" : ""}`;
  const spans = stages.map((span) => `node ${span.node}: ${stageName(span)} ${latency(span.took_ns / 1000)}`);
  const title = [client && `client ${client}`, user && `user ${printable(user)}`, ...spans].filter(Boolean).join("\n");
  return tableRow([element("code", {}, request), moment(arrived_ms), `${id}`, latency(took_ns / 1000), sentence], { title });
}

/** @param {SlowList[]} lists */
function showSlowRequests(lists) {
  const all = lists.flatMap(({ id, requests }) => requests.map((request) => ({ ...request, id })));
  const newest = all.sort((a, b) => b.arrived_ms - a.arrived_ms).slice(0, SLOW_ROWS);
  fillTable("#slow", newest.map(slowRow));
  const nodes = `on node ${lists.map(({ id }) => id).join(", ")}`;
  const summary = all.length
    ? `The newest ${newest.length} of ${all.length} ${nodes}. raftkv slow shows all, with their stages.`
    : `None ${nodes}.`;
  fill("#slow p", lists.length ? summary : "No node has reported yet.");
}
