// Shows the overview's nodes, sizes, backups, notices and events.

/** @import { Activity, Cluster, NodeStatus, Report, Storage } from "./types.mjs" */
import { element, fill, find } from "./dom.mjs";
import { capitalized, count, day, duration, moment, size } from "./format.mjs";
import { backupsOf, membersOf, noticesOf } from "./health.mjs";
import { showClientsAndSlowRequests } from "./slow.mjs";

// An outage that a node notices this soon after its own start may be older.
const FIRST_CONTACT_MS = 5000;

/**
 * A peer that refuses this node is running. The words are those of `PEER_REFUSES`, which released programs rely on too.
 * @param {string | null | undefined} downBecause
 */
const isRefusal = (downBecause) => Boolean(downBecause?.startsWith("it refuses"));

/** @param {Cluster} cluster */
export function showOverview(cluster) {
  const { status, activity } = cluster;
  fill("#facts", ...storageFacts(cluster), ...backupFacts(cluster), ...compatibilityFacts(status.storage));
  const notices = noticesOf(cluster);
  find("#notices").hidden = !notices.length;
  fill("#notices ul", ...notices.map((notice) => element("li", {}, notice)));
  fill("#nodes", ...membersOf(cluster).map((member) => nodeCard(member, cluster)));
  showEvents(activity);
  showClientsAndSlowRequests(cluster);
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

/**
 * Only the leader's limits apply.
 * @param {Storage | null | undefined} ofLeader
 * @param {Storage} own
 * @param {number} nowMs
 */
function historyFact(ofLeader, own, nowMs) {
  if (!ofLeader?.history_retention) return fact("History", size(own.history_plain_bytes), "limit unknown");
  const { plain_bytes_max, age_max_ms, revisions_max, oldest_date_ms } = ofLeader.history_retention;
  const limits = [
    plain_bytes_max && size(plain_bytes_max),
    age_max_ms && duration(age_max_ms),
    revisions_max && `${count(revisions_max)} revisions`,
  ].filter(Boolean);
  const lines = [limits.length ? `of ${limits.join(" or ")}` : "no limit"];
  if (oldest_date_ms) lines.push(`reaches back ${duration(nowMs - oldest_date_ms)}`);
  return fact("History", size(ofLeader.history_plain_bytes), lines.join("\n"));
}

/** @param {Cluster} cluster */
function storageFacts({ status, activity, reports }) {
  const { id, keys, revision, storage, leader, applied, last } = status;
  // After a restart, a node applies its log only once a leader names the commit. Its few keys would look like a loss.
  const isBehind = !leader && applied < last;
  if (isBehind) return [fact("Keys", "unknown", `has data up to log entry ${count(last)}, not fully applied`)];
  const stored = fact("Keys", count(keys), `revision ${count(revision)}`);
  if (!storage) return [stored];
  const { data_bytes, data_bytes_max, snapshot, certificate_expires_ms } = storage;
  const ofLeader = leader?.id === id ? storage : leader && reports.get(leader.id)?.storage;
  return [
    stored,
    fact("Data", size(data_bytes), data_bytes_max ? `of ${size(data_bytes_max)}` : ""),
    historyFact(ofLeader, storage, activity.now_ms),
    fact("Snapshot", snapshot?.taken_ms ? `${duration(activity.now_ms - snapshot.taken_ms)} ago` : "none"),
    certificate_expires_ms ? fact("TLS", "on", `certificate until ${day(certificate_expires_ms)}`) : fact("TLS", "off"),
  ];
}

/** @param {Storage | null} storage */
function compatibilityFacts(storage) {
  if (!storage?.compatibility) return [];
  const { oldest_release, holds } = storage.compatibility;
  const lines = holds.map(({ release, has_effect }) =>
    has_effect ? `upgrade held at ${release}` : `the hold at ${release} has no effect`,
  );
  return [fact("Readable by", oldest_release, ["and later", ...lines].join("\n"))];
}

/** @typedef {ReturnType<typeof membersOf>[number]} MemberState */

/**
 * A node's own problems are often about its peers, so they don't replace its role.
 * @param {MemberState} member
 * @param {Cluster} cluster
 */
function roleBadge({ id, role, problem, downBecause }, { status }) {
  if (isRefusal(downBecause)) return element("b", { class: "badge bad" }, "refuses this node");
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
  if (downSinceMs && !isRefusal(downBecause)) {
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
function showEvents({ events }) {
  const items = events.map(({ at_ms, text }) =>
    element("li", {}, element("time", { class: "dim" }, moment(at_ms)), capitalized(text)),
  );
  fill("#events ol", ...items.reverse());
}
