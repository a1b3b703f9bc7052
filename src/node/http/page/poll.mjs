// Repeats requests while the tab is visible, and tells the modules about changes that affect them.

/**
 * - `login`: the credentials have changed. Each module must forget the last user's data.
 * - `rejected`: the node has answered with status 401.
 * - `rights`: the user's rights have arrived or changed.
 * - `members`: the first status has arrived.
 * - `route`: the view, the chosen node, the folder or the filter has changed.
 * - `key`: the address has changed, and may name another key.
 * - `keys`: the list of keys must be fetched again.
 * @typedef {"login" | "rejected" | "rights" | "members" | "route" | "key" | "keys" | "visibilitychange"} Change
 */

const RATE_LIMITED_PAUSE_MS = 5000;

/** @param {unknown} error */
export const isRateLimited = (error) => error instanceof Error && "code" in error && error.code === "rate_limited";

/**
 * @param {number} durationMs
 * @param {AbortSignal} signal ends the pause early
 */
function pause(durationMs, signal) {
  return new Promise((resolve) => {
    setTimeout(resolve, durationMs);
    signal.addEventListener("abort", resolve);
  });
}

/** @param {Change} change */
export const announce = (change) => document.dispatchEvent(new Event(change));

/**
 * @param {Change} change
 * @param {() => void} handle
 */
export const on = (change, handle) => document.addEventListener(change, handle);

/**
 * Runs `work` once in each interval. One of the `changes` aborts the current round, and starts the next one at once.
 * A browser has only six connections to a host, so a hidden tab sends nothing.
 * @param {number} intervalMs
 * @param {Change[]} changes
 * @param {(signal: AbortSignal) => Promise<void>} work
 * @param {(error: unknown) => void} showError
 */
export async function poll(intervalMs, changes, work, showError) {
  let round = new AbortController();
  const abort = () => round.abort();
  on("login", abort);
  on("visibilitychange", abort);
  for (const change of changes) on(change, abort);
  for (;;) {
    round = new AbortController();
    const { signal } = round;
    const interval = pause(intervalMs, signal);
    try {
      if (!document.hidden) await work(signal);
    } catch (error) {
      if (signal.aborted) continue;
      showError(error);
      if (isRateLimited(error)) await pause(RATE_LIMITED_PAUSE_MS, signal);
    }
    await interval;
  }
}
