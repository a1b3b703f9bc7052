// Judges the health of the cluster from the reports of its members. It does not touch the document.

/** @import { Cluster, Member, Quota } from "./types.mjs" */
import { bytesOf } from "./bytes.mjs";
import { capitalized, count, duration, keyName, shellWord, size } from "./format.mjs";

/** @typedef {{headline: string, tone: "good" | "warning" | "bad" | "dim", problems: string[]}} Health */

// The alerts in tools/monitoring/alerts.yml have the same thresholds.
const BACKUP_LAG_MAX_MS = 60_000;
const BACKUP_AGE_MAX_MS = 48 * 3_600_000;
const NAMED_QUOTAS_MAX = 3;
const LOST_NODE_ADVICE =
  "If its volume is lost, start it empty with --auto-rejoin. " +
  "If its machine is lost, see raftkv manual members, or raftkv manual on-call for the packaged service.";

/**
 * Without a leader, the members are the peers that this node knows.
 * @param {Cluster} cluster
 */
export function membersOf({ status, activity, reports }) {
  /** @type {Member[]} */
  const members = status.members ?? [
    { id: status.id, address: "", role: status.role },
    ...status.peers.map(({ id, address }) => ({ id, address, role: "connected" })),
  ];
  const described = members.map((member) => ({
    ...member,
    report: reports.get(member.id),
    ownProblems: (member.id === status.id ? status : reports.get(member.id)?.status)?.problems ?? [],
    downBecause: status.peers.find(({ id }) => id === member.id)?.down_because,
    downSinceMs: activity.down.find(({ id }) => id === member.id)?.since_ms,
  }));
  return described.sort((a, b) => a.id - b.id);
}

/**
 * Only the member that served a backup knows about it, so the newest report of any member counts.
 * @param {Cluster} cluster
 */
export function backupsOf({ status, reports }) {
  const storages = [status, ...reports.values()].flatMap((report) => report?.storage ?? []);
  const taken = storages.flatMap(({ backup }) => backup ?? []);
  const followed = storages.flatMap(({ continuous_backup }) => continuous_backup ?? []);
  return {
    last: taken.sort((a, b) => b.ended_ms - a.ended_ms).at(0),
    continuous: followed.sort((a, b) => a.since_poll_ms - b.since_poll_ms).at(0),
    hasAllReports: status.peers.every(({ id }) => reports.get(id)?.storage),
  };
}

/** @param {Cluster} cluster */
function problemsOf(cluster) {
  const { members, no_members_because } = cluster.status;
  const problems = members ? [] : [capitalized(no_members_because ?? "the leader does not answer")];
  if (cluster.nextStep) problems.unshift(`Next step: ${cluster.nextStep}. raftkv status also asks the nodes that this one can't reach.`);
  const ifLost = members ? ` ${LOST_NODE_ADVICE}` : "";
  for (const { id, problem, ownProblems, downBecause } of membersOf(cluster)) {
    problems.push(...ownProblems.map((text) => `Node ${id}: ${text}`));
    const advice = downBecause ? `Start it, or check the network.${ifLost}` : "raftkv status shows more.";
    if (problem || downBecause) problems.push(`Node ${id}: ${problem || downBecause}. ${advice}`);
  }
  return problems;
}

/**
 * @param {string} summary
 * @param {string} problem
 * @returns {Health}
 */
function backupWarning(summary, problem) {
  return { headline: `Running, ${summary}`, tone: "warning", problems: [`${problem} See raftkv manual backups.`] };
}

/** @param {Quota} quota */
function describeQuota({ prefix, keys, keys_max, bytes, bytes_max, used_ratio }) {
  const isByKeys = keys_max !== null && (bytes_max === null || keys / keys_max >= bytes / bytes_max);
  const used = isByKeys ? `${count(keys)} of ${count(keys_max)} keys` : `${size(bytes)} of ${size(bytes_max)}`;
  const command = `raftkv quota change ${shellWord(bytesOf(prefix)) ?? "PREFIX"} ${isByKeys ? "--keys COUNT" : "--bytes SIZE"}`;
  const advice = `Delete keys under this prefix, or run ${command}.`;
  return `The quota of ${keyName(bytesOf(prefix)) || "all keys"} is ${used_ratio >= 1 ? "full" : "nearly full"}: ${used}. ${advice}`;
}

/** @param {Cluster} cluster */
function quotaWarnings({ status: { quotas } }) {
  if (!quotas) return [];
  const named = quotas.fullest.filter((quota) => quota.nearly_full).slice(0, NAMED_QUOTAS_MAX);
  const warnings = named.map(describeQuota);
  if (quotas.nearly_full > named.length) warnings.push(`${quotas.nearly_full} quotas are nearly full. The view Access lists them.`);
  return warnings;
}

/**
 * @param {Cluster} cluster
 * @returns {Health}
 */
export function healthOf(cluster) {
  const health = healthOfNodes(cluster);
  const warnings = quotaWarnings(cluster);
  if (!warnings.length) return health;
  if (health.tone === "bad") return { ...health, problems: [...health.problems, ...warnings] };
  const isFull = cluster.status.quotas?.fullest.some((quota) => quota.used_ratio >= 1);
  const headline = isFull ? "Running, quota full" : "Running, quota nearly full";
  return { headline, tone: "warning", problems: [...warnings, ...health.problems] };
}

/**
 * Judges the members, and a continuous backup that should be running.
 * @param {Cluster} cluster
 * @returns {Health}
 */
function healthOfNodes(cluster) {
  const { status, reports } = cluster;
  const problems = problemsOf(cluster);
  if (problems.length) return { headline: status.members ? "Needs attention" : "No leader", tone: "bad", problems };
  if (!status.peers.every(({ id }) => reports.has(id))) return { headline: "Checking the nodes", tone: "dim", problems };

  const { continuous, hasAllReports } = backupsOf(cluster);
  if (continuous?.running && continuous.lag_ms > BACKUP_LAG_MAX_MS) {
    return backupWarning("backup lags", `The continuous backup is ${duration(continuous.lag_ms)} behind.`);
  }
  if (continuous && !continuous.running) {
    return backupWarning("backup stopped", "The continuous backup has stopped. Start raftkv backup --follow again.");
  }
  return { headline: hasAllReports ? "Healthy" : `Healthy, as node ${status.id} sees it`, tone: "good", problems };
}

/**
 * The facts that an operator should know, but that are no fault of the cluster.
 * @param {Cluster} cluster
 */
export function noticesOf(cluster) {
  const { status, activity, reports } = cluster;
  /** @type {Map<string, number[]>} */
  const reporters = new Map();
  for (const { id } of membersOf(cluster)) {
    const notices = (id === status.id ? status : reports.get(id)?.status)?.notices ?? [];
    for (const { message } of notices) reporters.set(message, [...(reporters.get(message) ?? []), id]);
  }
  const notices = [...reporters].map(([message, ids]) => `${ids.length > 1 ? "Nodes" : "Node"} ${ids.join(", ")}: ${message}`);
  const { last, continuous, hasAllReports } = backupsOf(cluster);
  if (continuous?.running || !hasAllReports) return notices;
  const ageMs = last ? activity.now_ms - last.ended_ms : 0;
  if (!last) notices.push("No node reports a backup. Take one with raftkv backup FILE.");
  if (ageMs > BACKUP_AGE_MAX_MS) notices.push(`The last backup is ${duration(ageMs)} old. See raftkv manual backups.`);
  return notices;
}
