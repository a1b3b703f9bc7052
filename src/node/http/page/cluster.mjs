// Polls the state of the cluster, for the headline of all views and for the overview.

/** @import { Cluster } from "./types.mjs" */
/** @import { Problem } from "./health.mjs" */
import { authorization, describe, get } from "./api.mjs";
import { find } from "./dom.mjs";
import { healthOf } from "./health.mjs";
import { forgetLoads, refreshLoad } from "./load.mjs";
import { own, refreshRights } from "./login.mjs";
import { showOverview } from "./overview.mjs";
import { announce, isRateLimited, on, poll } from "./poll.mjs";
import { showHealth, startProblems } from "./problems.mjs";
import { route } from "./route.mjs";
import { showStages } from "./stages.mjs";

const ANSWER_AWAITED_MS = 4000;
const WAIT_STEP_MS = 250;

/** @type {Cluster | undefined} */
let cluster;

const isStale = () => document.body.classList.contains("stale");

/**
 * The last headline may no longer be true, so it goes.
 * @param {string} label
 * @param {Problem[]} problems
 */
function showStale(label, ...problems) {
  document.body.classList.add("stale");
  showHealth({ label, tone: "dim", headline: "Unknown whether clients are served; this page has no current status", problems });
}

/**
 * @param {string} title
 * @param {string} message
 * @returns {Problem}
 */
function pageProblem(title, message) {
  const steps = [
    { text: "Open the page of another node. This page keeps trying." },
    { text: "Ask all nodes:", command: "raftkv status" },
    { text: "Read more:", command: "raftkv manual on-call#from-symptom-to-procedure" },
  ];
  return { id: "page", title, messages: [message], steps };
}

function showCurrent() {
  document.body.classList.remove("stale");
  show();
}

function show() {
  find("#figures").hidden = !cluster;
  find("#unmonitored").hidden = !own || own.may_monitor;
  if (cluster) {
    showHealth(healthOf(cluster));
    showOverview(cluster);
  } else {
    const waiting = authorization ? "Connecting" : "Not logged in";
    showHealth({ label: own ? "Connected" : waiting, tone: "dim", problems: [] });
  }
}

function forget() {
  cluster = undefined;
  forgetLoads();
  showCurrent();
}

/** @param {unknown} error */
function showError(error) {
  if (isRateLimited(error)) return showStale("Not current", pageProblem("This page polls more slowly", describe(error)));
  showStale("Not connected", pageProblem("No status from this node", describe(error)));
}

/**
 * Warns if the node takes long for `work`. A busy browser merges the steps of the timer, so its own delays don't count.
 * @param {() => Promise<void>} work
 */
async function warnIfSlow(work) {
  let waitedMs = 0;
  const timer = setInterval(() => {
    waitedMs += WAIT_STEP_MS;
    if (waitedMs !== ANSWER_AWAITED_MS) return;
    showStale("Not current", pageProblem("This node is slow to answer", "The figures below are out of date"));
  }, WAIT_STEP_MS);
  try {
    await work();
  } finally {
    clearInterval(timer);
  }
}

/** @param {AbortSignal} signal */
async function refreshStatus(signal) {
  await refreshRights(signal);
  if (!own?.may_monitor) return forget();
  const status = await get("v1/status", signal);
  // The charts have their own samples. The cursor keeps the node from sending these ones again.
  const activity = await get(`v1/activity?after=${cluster?.activity.cursor ?? 0}`, signal);
  const isFirst = !cluster;
  const nextStep = status.leader || status.members ? undefined : cluster?.nextStep;
  cluster = { status, activity, reports: cluster?.reports ?? new Map(), nextStep };
  showCurrent();
  showStages(status);
  if (isFirst) announce("members");
}

/**
 * A member that hangs delays only this poll.
 * @param {AbortSignal} signal
 */
async function refreshReports(signal) {
  if (!cluster) return;
  const { status, reports } = cluster;
  // A request for a member that is down would count as an error in the node's metrics.
  const ids = [status, ...status.peers.filter((peer) => !peer.down_because)].map(({ id }) => id);
  for (const id of reports.keys()) {
    if (!ids.includes(id)) reports.delete(id);
  }
  const requests = ids.map(async (id) => {
    const report = await get(`v1/node?id=${id}`, signal).catch(() => null);
    if (signal.aborted) return;
    const isFirst = !reports.has(id);
    reports.set(id, report);
    if (report && isFirst && !isStale()) show();
  });
  await Promise.all(requests);
}

/** @param {AbortSignal} signal */
async function refreshNextStep(signal) {
  if (!cluster || cluster.status.leader) return;
  const answer = await get("v1/next-step", signal).catch(() => null);
  if (signal.aborted || !cluster || cluster.status.leader) return;
  cluster.nextStep = answer?.advice;
  if (!isStale()) show();
}

/** @param {AbortSignal} signal */
async function refreshCharts(signal) {
  if (cluster && route.view === "overview") await refreshLoad(cluster, signal);
}

export function startCluster() {
  startProblems();
  on("login", forget);
  on("route", () => cluster && showOverview(cluster));
  // A hidden tab does not poll, but its title stays visible.
  on("visibilitychange", () => document.hidden && showStale("Not current"));
  poll(1000, [], (signal) => warnIfSlow(() => refreshStatus(signal)), showError);
  poll(2000, ["members"], refreshReports, showError);
  poll(2000, ["members"], refreshNextStep, showError);
  poll(2500, ["members", "route"], refreshCharts, showError);
}
