// Merges the problems that the members report, and adds those of backups and quotas. It does not touch the document.

/** @import { Advice, Cluster, Member, Quota, Step } from "./types.mjs" */
import { bytesOf } from "./bytes.mjs";
import { capitalized, count, duration, keyName, shellWord, size } from "./format.mjs";

/** @typedef {{id: string, title: string, messages: string[], details?: string[], steps: Step[]}} Problem */
/** @typedef {{label: string, tone: "good" | "warning" | "bad" | "bad outage" | "dim", headline?: string, problems: Problem[]}} Health */

/** The badge for each state of the node's headline, except `serving`. */
const BADGES = /** @type {const} */ ({
  degraded: { label: "Degraded", tone: "warning" },
  limited: { label: "Partly serving", tone: "bad" },
  not_serving: { label: "Not serving here", tone: "bad outage" },
  unknown: { label: "Needs attention", tone: "warning" },
});

// The alerts in tools/monitoring/alerts.yml have the same thresholds.
const BACKUP_LAG_MAX_MS = 60_000;
const BACKUP_AGE_MAX_MS = 48 * 3_600_000;
const NAMED_QUOTAS_MAX = 3;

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

/** @param {(number | null)[]} ids */
function nodeNames(ids) {
  const known = [...new Set(ids)].filter((id) => id !== null).sort((a, b) => a - b);
  if (known.length < 2) return known.length ? `Node ${known[0]}` : "";
  return `Nodes ${known.slice(0, -1).join(", ")} and ${known.at(-1)}`;
}

/**
 * @param {Advice[]} items
 * @param {string} text
 */
const aboutNodes = (items, text) => capitalized([nodeNames(items.map(({ node }) => node)), text].filter(Boolean).join(": "));

/**
 * Whether no other item has the same content from a better source.
 * @param {Advice} item
 * @param {Advice[]} all
 */
function isBestSource(item, all) {
  const same = all.filter(({ code, node }) => code === item.code && node === item.node);
  return item.firsthand || (same[0] === item && !same.some(({ firsthand }) => firsthand));
}

/**
 * @param {Advice} cause
 * @param {Advice} effect
 */
const explains = (cause, effect) =>
  cause.explains.includes(effect.code) && (cause.node === effect.node || cause.node === null || effect.node === null);

/**
 * Each distinct message, after the names of its nodes.
 * @param {Advice[]} items
 */
function namedMessages(items) {
  const texts = [...new Set(items.map(({ message }) => message))];
  return texts.map((text) => aboutNodes(items.filter(({ message }) => message === text), text)).sort();
}

/**
 * Makes one problem of all items of a kind. The messages about its effects become its details.
 * @param {Advice[]} advice
 * @returns {Problem[]}
 */
function merge(advice) {
  const distinct = advice.filter((item) => isBestSource(item, advice));
  const causes = distinct.filter((item) => !distinct.some((cause) => explains(cause, item)));
  return [...new Set(causes.map(({ code }) => code))].map((id) => {
    const items = causes.filter(({ code }) => code === id);
    const effects = distinct.filter((effect) => items.some((cause) => explains(cause, effect)));
    const { title, summary, message, steps } = items[0];
    const problem = { id, title: aboutNodes(items, title), steps };
    if (summary) return { ...problem, messages: [summary], details: namedMessages([...items, ...effects]) };
    const messages = items.every((item) => item.message === message) ? [capitalized(message)] : namedMessages(items);
    return { ...problem, messages, details: namedMessages(effects) };
  });
}

/** @param {Cluster} cluster */
function nodeProblems({ status, reports, nextStep = [] }) {
  const ofOthers = status.peers.flatMap(({ id }) => reports.get(id)?.status.advice ?? []);
  return merge([...nextStep, ...status.advice, ...ofOthers]);
}

/**
 * @param {Cluster} cluster
 * @returns {Problem[]}
 */
function backupProblems(cluster) {
  const { continuous } = backupsOf(cluster);
  if (!continuous || (continuous.running && continuous.lag_ms <= BACKUP_LAG_MAX_MS)) return [];
  const [title, message, text] = continuous.running
    ? ["Continuous backup lags", `It is ${duration(continuous.lag_ms)} behind`, "Check its disk and its network."]
    : ["Continuous backup stopped", `It last asked for changes ${duration(continuous.since_poll_ms)} ago`, "Start its service again."];
  const steps = [{ text }, { text: "Read more:", command: "raftkv manual backups#continuous-backups" }];
  return [{ id: "backup", title, messages: [message], steps }];
}

/** @param {Quota} quota */
function describeQuota({ prefix, keys, keys_max, bytes, bytes_max, used_ratio }) {
  const isByKeys = keys_max !== null && (bytes_max === null || keys / keys_max >= bytes / bytes_max);
  const used = isByKeys ? `${count(keys)} of ${count(keys_max)} keys` : `${size(bytes)} of ${size(bytes_max)}`;
  const name = keyName(bytesOf(prefix)) || "all keys";
  const word = shellWord(bytesOf(prefix));
  const bound = isByKeys ? `--keys ${2 * keys_max || 1}` : `--bytes ${2 * (bytes_max ?? 0) || 1024}`;
  const command = `raftkv quota change ${word ?? "PREFIX"} ${bound}`;
  return {
    message: `The quota of ${name} is ${used_ratio >= 1 ? "full" : "nearly full"}: ${used}`,
    step: { text: `Or raise the quota of ${name}:`, ...(word === null ? { template: command } : { command }) },
  };
}

/**
 * @param {Cluster} cluster
 * @returns {Problem[]}
 */
function quotaProblems({ status: { quotas } }) {
  if (!quotas?.nearly_full) return [];
  const named = quotas.fullest.filter((quota) => quota.nearly_full).slice(0, NAMED_QUOTAS_MAX).map(describeQuota);
  const messages = named.map(({ message }) => message);
  if (quotas.nearly_full > named.length) messages.push(`${quotas.nearly_full} quotas are nearly full. The view Access lists them`);
  const steps = [
    { text: "Delete keys under the prefix." },
    ...named.map(({ step }) => step),
    { text: "Read more:", command: "raftkv manual security#quotas-and-rate-limits" },
  ];
  const title = quotas.fullest.some((quota) => quota.used_ratio >= 1) ? "Quota full" : "Quota nearly full";
  return [{ id: "quota", title, messages, steps }];
}

/**
 * The node chooses the headline. The badge also covers the problems that don't affect clients.
 * @param {Cluster} cluster
 * @returns {Health}
 */
export function healthOf(cluster) {
  const { status, reports } = cluster;
  const { state, text: headline } = status.headline;
  const problems = [...nodeProblems(cluster), ...quotaProblems(cluster), ...backupProblems(cluster)];
  if (state !== "serving") return { ...BADGES[state], headline, problems };
  if (problems.length) return { label: "Needs attention", tone: "warning", headline, problems };
  if (!status.peers.every(({ id }) => reports.has(id))) return { label: "Checking the nodes", tone: "dim", headline, problems };
  const label = backupsOf(cluster).hasAllReports ? "Healthy" : `Healthy, as node ${status.id} sees it`;
  return { label, tone: "good", headline, problems };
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
  const notices = [...reporters].map(([message, ids]) => `${nodeNames(ids)}: ${message}`);
  // After a recovery or a restore, the cluster serves clients before it is whole.
  if (status.members && status.members.length < 3) {
    notices.push("Fewer than three nodes tolerate no failure. To add nodes, see raftkv manual members#add-a-node");
  }
  const { last, continuous, hasAllReports } = backupsOf(cluster);
  if (continuous?.running || !hasAllReports) return notices;
  const ageMs = last ? activity.now_ms - last.ended_ms : 0;
  if (!last) notices.push("No node reports a backup. Take one with raftkv backup FILE.");
  if (ageMs > BACKUP_AGE_MAX_MS) notices.push(`The last backup is ${duration(ageMs)} old. Take a new one with raftkv backup FILE.`);
  return notices;
}
