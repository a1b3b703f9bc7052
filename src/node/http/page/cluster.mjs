// Polls the state of the cluster, for the headline of all views and for the overview.

/** @import { Cluster } from "./types.mjs" */
/** @import { Health } from "./health.mjs" */
import { authorization, describe, get } from "./api.mjs";
import { element, fill, find } from "./dom.mjs";
import { healthOf } from "./health.mjs";
import { forgetLoads, refreshLoad } from "./load.mjs";
import { own, refreshRights } from "./login.mjs";
import { showOverview } from "./overview.mjs";
import { announce, isRateLimited, on, poll } from "./poll.mjs";
import { route } from "./route.mjs";
import { showStages } from "./stages.mjs";

const ANSWER_AWAITED_MS = 4000;
const WAIT_STEP_MS = 250;

/** @type {Cluster | undefined} */
let cluster;

const isStale = () => document.body.classList.contains("stale");

/** @param {Health} health */
function showHealth({ headline, tone, problems }) {
  document.title = `raftkv: ${headline}`;
  fill("#state", headline);
  find("#state").className = `badge ${tone}`;
  find("#problems").hidden = !problems.length;
  fill("#problems ul", ...problems.map((problem) => element("li", { class: tone }, problem)));
}

/** @param {string[]} problems */
function showStale(...problems) {
  document.body.classList.add("stale");
  showHealth({ headline: "Not current", tone: "warning", problems });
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
    showHealth({ headline: own ? "Connected" : waiting, tone: "dim", problems: [] });
  }
}

function forget() {
  cluster = undefined;
  forgetLoads();
  showCurrent();
}

/** @param {unknown} error */
function showError(error) {
  if (isRateLimited(error)) return showStale(`${describe(error)} This page now polls more slowly.`);
  showStale();
  const advice = "Check this node, or open the page of another node. This page keeps trying.";
  showHealth({ headline: "Not connected", tone: "bad", problems: [`${describe(error)} ${advice}`] });
}

/**
 * Warns if the node takes long for `work`. A busy browser merges the steps of the timer, so its own delays don't count.
 * @param {() => Promise<void>} work
 */
async function warnIfSlow(work) {
  let waitedMs = 0;
  const timer = setInterval(() => {
    waitedMs += WAIT_STEP_MS;
    if (waitedMs === ANSWER_AWAITED_MS) showStale("This node is slow to answer. The figures are out of date.");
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
  cluster = { status, activity, reports: cluster?.reports ?? new Map(), nextStep: status.leader ? undefined : cluster?.nextStep };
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
  cluster.nextStep = answer?.next_step?.message;
  if (!isStale()) show();
}

/** @param {AbortSignal} signal */
async function refreshCharts(signal) {
  if (cluster && route.view === "overview") await refreshLoad(cluster, signal);
}

export function startCluster() {
  on("login", forget);
  on("route", () => cluster && showOverview(cluster));
  // A hidden tab does not poll, but its title stays visible.
  on("visibilitychange", () => document.hidden && showStale());
  poll(1000, [], (signal) => warnIfSlow(() => refreshStatus(signal)), showError);
  poll(2000, ["members"], refreshReports, showError);
  poll(2000, ["members"], refreshNextStep, showError);
  poll(2500, ["members", "route"], refreshCharts, showError);
}
