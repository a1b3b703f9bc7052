// Charts the latency of one stage of a request in the last minute, from the histograms in consecutive statuses.

/** @import { Status } from "./types.mjs" */
import { drawChart, latencyScale } from "./chart.mjs";
import { findAs } from "./dom.mjs";
import { stageName } from "./format.mjs";

const SPAN_MS = 61_000;
const choice = findAs(HTMLSelectElement, "#stage");

/** @type {Status[]} */
let statuses = [];

/** @param {Status} status */
const bucketsOf = ({ counts }) => counts.stages.find((stage) => stageName(stage) === choice.value)?.cumulative ?? [];

/**
 * Interpolates within a bucket, as Prometheus does.
 * @param {number} share
 * @param {Status} before
 * @param {Status} after
 */
function percentile(share, before, after) {
  const earlier = bucketsOf(before);
  const added = bucketsOf(after).map((sum, bucket) => sum - (earlier[bucket] ?? 0));
  const rank = share * (added.at(-1) ?? 0);
  if (rank <= 0) return null;
  const bucket = added.findIndex((sum) => sum >= rank);
  const below = added[bucket - 1] ?? 0;
  const low = after.counts.bounds_us[bucket - 1] ?? 0;
  const high = after.counts.bounds_us[bucket] ?? low;
  return low + ((high - low) * (rank - below)) / (added[bucket] - below);
}

/** @param {Status} status */
export function showStages(status) {
  const isSameRun = statuses.every(({ id, uptime_ms }) => id === status.id && uptime_ms < status.uptime_ms);
  statuses = isSameRun ? statuses.filter(({ uptime_ms }) => uptime_ms > status.uptime_ms - SPAN_MS) : [];
  statuses.push(status);
  for (const name of status.counts.stages.map(stageName)) {
    const isListed = [...choice.options].some((option) => option.value === name);
    if (!isListed) choice.add(new Option(name, name, false, name === "append to durable"));
  }
  const later = statuses.slice(1);
  const timesMs = later.map(({ uptime_ms }) => Date.now() - status.uptime_ms + uptime_ms);
  drawChart("#stages", { timesMs, intervalMs: 1000 }, latencyScale, [
    { name: "p50", style: "blue", values: later.map((after, at) => percentile(0.5, statuses[at], after)) },
    { name: "p99", style: "blue faint", values: later.map((after, at) => percentile(0.99, statuses[at], after)) },
  ]);
}
