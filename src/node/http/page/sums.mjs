// Adds up the samples of several nodes. It does not touch the document.
//
// The timeline consists of slots of equal length. A sample may lie across slots, because the nodes' clocks can differ and a
// process can pause. Each slot then gets the part of the sample that overlaps it. Percentiles come from the sum of the
// histograms, so a node with few requests has little weight.

/** @import { LoadSample } from "./types.mjs" */

export const SLOT_MS = 5000;
/** A shorter overlap comes from the delay of a thread or a message, and would show latencies in a slot without requests. */
export const OVERLAP_MIN_MS = 400;

const COUNTS = /** @type {const} */ (["reads", "writes", "errors", "page_requests"]);

/**
 * @typedef {object} Slot
 * @property {Record<(typeof COUNTS)[number], number>} rates Per second.
 * @property {number | null} revisions Per second. Each node sees all revisions, so this is no sum.
 * @property {Map<number, number>} readLatency The number of requests, by the end of their bucket in microseconds.
 * @property {Map<number, number>} writeLatency
 * @property {Set<number>} nodes The nodes that have a sample here.
 */

/** @returns {Slot} */
function emptySlot() {
  const rates = { reads: 0, writes: 0, errors: 0, page_requests: 0 };
  return { rates, revisions: null, readLatency: new Map(), writeLatency: new Map(), nodes: new Set() };
}

/**
 * The parts of one node's samples, by the number of their slot. Slot N begins at N * SLOT_MS.
 * @param {LoadSample[]} samples
 */
function cutIntoSlots(samples) {
  /** @type {Map<number, {sample: LoadSample, overlapMs: number}[]>} */
  const parts = new Map();
  for (const sample of samples) {
    const startMs = sample.at_ms - sample.duration_ms;
    for (let number = Math.floor(startMs / SLOT_MS); number * SLOT_MS < sample.at_ms; number++) {
      const overlapMs = Math.min(sample.at_ms, (number + 1) * SLOT_MS) - Math.max(startMs, number * SLOT_MS);
      if (overlapMs >= OVERLAP_MIN_MS) parts.set(number, [...(parts.get(number) ?? []), { sample, overlapMs }]);
    }
  }
  return parts;
}

/**
 * @param {Map<number, number>} histogram
 * @param {[number, number][]} buckets
 * @param {number} share
 */
function addBuckets(histogram, buckets, share) {
  for (const [endUs, requests] of buckets) histogram.set(endUs, (histogram.get(endUs) ?? 0) + share * requests);
}

/**
 * @param {Slot} slot
 * @param {{sample: LoadSample, overlapMs: number}[]} parts of one node
 */
function addNode(slot, parts) {
  const coveredSeconds = parts.reduce((sum, { overlapMs }) => sum + overlapMs, 0) / 1000;
  let revisions = 0;
  for (const { sample, overlapMs } of parts) {
    const share = overlapMs / sample.duration_ms;
    for (const name of COUNTS) slot.rates[name] += (share * sample[name]) / coveredSeconds;
    revisions += (share * (sample.revisions ?? 0)) / coveredSeconds;
    addBuckets(slot.readLatency, sample.read_latency_us, share);
    addBuckets(slot.writeLatency, sample.write_latency_us, share);
  }
  if (parts.every(({ sample }) => sample.revisions !== null)) slot.revisions = Math.max(slot.revisions ?? 0, revisions);
}

/**
 * Returns the slots that have samples, by their number.
 * @param {Map<number, LoadSample[]>} samplesByNode
 */
export function sumSamples(samplesByNode) {
  /** @type {Map<number, Slot>} */
  const slots = new Map();
  for (const [id, samples] of samplesByNode) {
    for (const [number, parts] of cutIntoSlots(samples)) {
      const slot = slots.get(number) ?? emptySlot();
      slots.set(number, slot);
      slot.nodes.add(id);
      addNode(slot, parts);
    }
  }
  return slots;
}

/**
 * Returns the end of the bucket that contains the percentile, or null without requests.
 * @param {Map<number, number>} histogram
 * @param {number} share from 0 to 1
 */
export function percentile(histogram, share) {
  const buckets = [...histogram].sort(([a], [b]) => a - b);
  const rank = share * buckets.reduce((sum, [, requests]) => sum + requests, 0);
  let seen = 0;
  for (const [endUs, requests] of buckets) {
    seen += requests;
    if (seen >= rank) return endUs;
  }
  return null;
}
