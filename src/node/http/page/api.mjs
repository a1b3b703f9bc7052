// Sends requests to the node. All addresses are relative, so the page also works below a proxy's path prefix.

/** @import { Binary } from "./bytes.mjs" */
import { bytesOf, toArray, toUrl } from "./bytes.mjs";
import { capitalized } from "./format.mjs";
import { announce } from "./poll.mjs";

const TIMEOUT_MS = 12_000;

/** The value of the header `Authorization`, or empty. */
export let authorization = "";
let requestsOfLogin = new AbortController();

/** An error response of the node. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {{code: string, message: string, applied: string}} body
   */
  constructor(status, { code, message, applied }) {
    super(message);
    this.status = status;
    this.code = code;
    this.applied = applied;
  }
}

/** @param {unknown} error */
export const describe = (error) => (error instanceof ApiError ? `${capitalized(error.message)}.` : "The node does not answer.");

/** @param {unknown} error */
export const isAborted = (error) => error instanceof DOMException && error.name === "AbortError";

/**
 * Aborts all requests in progress, so that the next user never sees a response for the last one.
 * @param {string} header
 */
export function setAuthorization(header) {
  authorization = header;
  requestsOfLogin.abort();
  requestsOfLogin = new AbortController();
  announce("login");
}

/**
 * @param {string} address
 * @param {RequestInit} options
 */
export async function send(address, options = {}) {
  const headers = new Headers(options.headers);
  const usesLogin = !headers.has("Authorization");
  if (usesLogin && authorization) headers.set("Authorization", authorization);
  headers.set("X-Raftkv", "page");
  const signals = [requestsOfLogin.signal, AbortSignal.timeout(TIMEOUT_MS)];
  if (options.signal) signals.push(options.signal);
  const response = await fetch(address, { ...options, headers, signal: AbortSignal.any(signals) });
  if (response.ok) return response;
  const error = new ApiError(response.status, (await response.json()).error);
  if (response.status === 401 && usesLogin) announce("rejected");
  signals[0].throwIfAborted();
  throw error;
}

/**
 * @param {string} address
 * @param {AbortSignal} [signal]
 */
export const get = async (address, signal) => (await send(address, { signal })).json();

/**
 * Writes a key only if it still has the revision that the user saw.
 * @param {Binary} key
 * @param {number} revision 0 if the key must be absent
 * @param {Binary | null} value null deletes the key
 * @param {string} ttl such as `30s`; if it is empty, a new key is permanent, and an existing key keeps its TTL or lease
 */
export async function write(key, revision, value, ttl = "") {
  // A rounded revision could match that of a concurrent write.
  if (!Number.isSafeInteger(revision)) {
    const message = "this key's revision is too large for the page to compare; use the command line";
    throw new ApiError(400, { code: "bad_arguments", message, applied: "no" });
  }
  const address = `v1/kv/?key=${toUrl(key)}`;
  const headers = new Headers(revision ? { "If-Match": `"${revision}"` } : { "If-None-Match": "*" });
  if (value === null) {
    await send(address, { method: "DELETE", headers });
  } else {
    const expiry = revision && !ttl ? "keep" : toUrl(bytesOf(ttl));
    await send(expiry ? `${address}&ttl=${expiry}` : address, { method: "PUT", headers, body: toArray(value) });
  }
  announce("keys");
}

/** @param {unknown} error */
export const isConflict = (error) => error instanceof ApiError && error.code === "unmet";

/**
 * @param {unknown} error
 * @param {number} revision as given to `write`
 */
export function describeFailedWrite(error, revision) {
  if (!(error instanceof ApiError) || error.applied !== "no") return `The write may have taken effect. ${describe(error)}`;
  if (!isConflict(error)) return `Nothing was written. ${describe(error)}`;
  return `Nothing was written: ${revision ? "the key has changed meanwhile. Open it again." : "this key exists."}`;
}

/**
 * Waits for the first event of a watch, its end, or the timeout. An `EventSource` can't send the header of the login.
 * @param {string} address
 * @param {AbortSignal} signal
 */
export async function awaitChange(address, signal) {
  try {
    const { body } = await send(address, { signal });
    if (!body) return;
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    const marker = "\ndata:";
    let text = "\n";
    while (!text.includes(marker)) {
      const { done, value } = await reader.read();
      if (done) return;
      text = text.slice(-marker.length) + value;
    }
    await reader.cancel();
  } catch {
    // The next listing shows the cause.
  }
}
