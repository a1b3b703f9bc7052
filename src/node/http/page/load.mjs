// Polls the samples of all members, and charts the load of the whole cluster or of the chosen node.
//
// A request counts at the node to which its client is connected. Its latency lasts from its arrival there until its answer.
// The buckets are coarser than those of `raftkv status`, so a latency can appear up to 12.5 % too high. A follower with several
// network threads measures only the latency of writes.
// The line of revisions always covers the whole cluster. The line of errors omits `not_leader`, which only redirects a client.
// The requests of live pages count only in their own line, although admission, rate limits and the metrics include them.

/** @import { Cluster, Load, LoadSample } from "./types.mjs" */
/** @import { Slot } from "./sums.mjs" */
import { get } from "./api.mjs";
import { drawChart, latencyScale, rateScale } from "./chart.mjs";
import { element, fill } from "./dom.mjs";
import { moment } from "./format.mjs";
import { isRateLimited } from "./poll.mjs";
import { route } from "./route.mjs";
import { OVERLAP_MIN_MS, SLOT_MS, percentile, sumSamples } from "./sums.mjs";

const HOUR_MS = 3_600_000;
/** The charts wait at most this long for the samples of all nodes. */
const WAIT_MAX_MS = 3 * SLOT_MS;
/** Nodes that start together take their first samples up to this many slots apart. */
const START_SLOTS = 2;

const MISSING = {
  down: "it is down",
  silent: "it does not answer",
  no_live_page: "it takes no samples without --http",
};

/**
 * A node's earlier samples stay while it is missing, and after its removal, so that the past sums stay right.
 * @type {Map<number, {samples: LoadSample[], cursor: number, missing: keyof typeof MISSING | null}>}
 */
const loads = new Map();

export const forgetLoads = () => loads.clear();

/** @param {Cluster} cluster */
const memberIds = ({ status }) => [status, ...status.peers].map(({ id }) => id).sort((a, b) => a - b);

/**
 * @param {number} id
 * @param {Cluster} cluster
 * @param {AbortSignal} signal
 */
async function fetchSamples(id, { status }, signal) {
  const load = loads.get(id) ?? { samples: [], cursor: 0, missing: null };
  loads.set(id, load);
  if (status.peers.some((peer) => peer.id === id && peer.down_because)) {
    load.missing = "down";
    return;
  }
  try {
    for (let hasMore = true; hasMore; ) {
      /** @type {Load} */
      const { samples, cursor, more, missing } = await get(`v1/load?id=${id}&after=${load.cursor}`, signal);
      signal.throwIfAborted();
      load.samples.push(...samples);
      load.cursor = cursor;
      load.missing = missing;
      hasMore = more;
    }
  } catch (error) {
    if (signal.aborted || isRateLimited(error)) throw error;
    load.missing = "silent";
  }
}

/**
 * @param {Cluster} cluster
 * @param {AbortSignal} signal
 */
export async function refreshLoad(cluster, signal) {
  showLoad(cluster);
  await Promise.all(memberIds(cluster).map((id) => fetchSamples(id, cluster, signal)));
  for (const load of loads.values()) load.samples = load.samples.filter(({ at_ms }) => at_ms > cluster.activity.now_ms - HOUR_MS);
  showLoad(cluster);
}

/**
 * The charts end with the last slot that all answering nodes have reported. A later slot would look like a drop of the load.
 * @param {number[]} ids
 * @param {number} nowMs
 */
function endOfCharts(ids, nowMs) {
  const answering = ids.flatMap((id) => loads.get(id) ?? []).filter(({ missing }) => !missing);
  const endsMs = answering.flatMap(({ samples }) => samples.at(-1)?.at_ms ?? []);
  const endMs = Math.max(nowMs - WAIT_MAX_MS, endsMs.length ? Math.min(...endsMs) : nowMs);
  return Math.floor((endMs + OVERLAP_MIN_MS) / SLOT_MS);
}

/**
 * @param {"warning" | "note"} tone
 * @param {string} text
 */
const remark = (tone, text) => element("span", { class: tone }, `${text} `);

/**
 * Only a node that is missing now gets a warning. Each restart leaves a gap, because a node keeps its samples in memory.
 * @param {number} id
 * @param {Cluster} cluster
 * @param {number[]} numbers of the charted slots
 * @param {Map<number, Slot>} slots
 */
function describeGap(id, { activity, reports }, numbers, slots) {
  const missing = loads.get(id)?.missing;
  if (missing) return [remark("warning", `Node ${id} is missing: ${MISSING[missing]}.`)];
  const lacking = numbers.slice(START_SLOTS).filter((number) => slots.get(number)?.nodes.has(id) === false);
  if (!lacking.length) return [];
  const endMs = (Math.max(...lacking) + 1) * SLOT_MS;
  const uptimeMs = reports.get(id)?.status.uptime_ms;
  const endsAtStart = uptimeMs !== undefined && Math.abs(activity.now_ms - uptimeMs - endMs) <= START_SLOTS * SLOT_MS;
  const end = endsAtStart ? `its start at about ${moment(endMs)}` : moment(endMs);
  return [remark("note", `The charts lack samples of node ${id} before ${end}.`)];
}

/**
 * @param {number[]} numbers
 * @param {Map<number, Slot>} slots
 */
function drawCharts(numbers, slots) {
  const timeline = { timesMs: numbers.map((number) => (number + 1) * SLOT_MS), intervalMs: SLOT_MS };
  const charted = numbers.map((number) => slots.get(number));
  /** @param {(slot: Slot) => number | null} measure */
  const valuesOf = (measure) => charted.map((slot) => (slot ? measure(slot) : null));
  drawChart("#rates", timeline, rateScale, [
    { name: "reads", style: "teal", values: valuesOf(({ rates }) => rates.reads) },
    { name: "writes", style: "blue", values: valuesOf(({ rates }) => rates.writes) },
    { name: "revisions", style: "dim faint", values: valuesOf(({ revisions }) => revisions) },
    { name: "errors", style: "bad faint", values: valuesOf(({ rates }) => rates.errors) },
    { name: "live pages", style: "warning faint", values: valuesOf(({ rates }) => rates.page_requests) },
  ]);
  drawChart("#latency", timeline, latencyScale, [
    { name: "read p50", style: "teal", values: valuesOf(({ readLatency }) => percentile(readLatency, 0.5)) },
    { name: "read p99", style: "teal dotted", values: valuesOf(({ readLatency }) => percentile(readLatency, 0.99)) },
    { name: "write p50", style: "blue", values: valuesOf(({ writeLatency }) => percentile(writeLatency, 0.5)) },
    { name: "write p99", style: "blue dashed", values: valuesOf(({ writeLatency }) => percentile(writeLatency, 0.99)) },
  ]);
}

/** @param {number[]} members */
function showChoice(members) {
  const links = [null, ...members].map((id) => {
    const link = element("a", { href: id ? `#overview/${id}` : "#overview" }, id ? `Node ${id}` : "Whole cluster");
    if (id === route.node) link.setAttribute("aria-current", "true");
    return link;
  });
  fill("#scope", ...links);
}

/** @param {Cluster} cluster */
function showLoad(cluster) {
  const members = memberIds(cluster);
  /** @param {number} id */
  const isChosen = (id) => route.node === null || id === route.node;
  const chosen = members.filter(isChosen);
  const slots = sumSamples(new Map([...loads].filter(([id]) => isChosen(id)).map(([id, { samples }]) => [id, samples])));
  const end = endOfCharts(chosen, cluster.activity.now_ms);
  const start = Math.max(end - HOUR_MS / SLOT_MS, Math.min(end, ...slots.keys()));
  const numbers = Array.from({ length: end - start }, (_, position) => start + position);
  showChoice(members);
  drawCharts(numbers, slots);
  const remarks = chosen.flatMap((id) => describeGap(id, cluster, numbers, slots));
  if (!chosen.length) remarks.push(remark("warning", `Node ${route.node} is no member.`));
  fill("#missing", ...remarks);
}
