// A service that follows its configuration, registers itself, and writes a report while it holds a lock.
// The first argument is the address of this instance. The others are the addresses of the nodes' HTTP ports.

import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";

const CONFIG_PREFIX = "config/";
const SERVICES_PREFIX = "services/web/";
const LOCK_PREFIX = "lock/report/"; // `raftkv lock report` uses the same keys.
const TTL_MS = 10_000;
// A frozen node keeps its connections open, so only a timeout reveals it. An idle watch gets an event every 10 s.
const CALL_TIMEOUT_MS = 2_000;
const WATCH_TIMEOUT_MS = 25_000;

const [address, ...nodes] = process.argv.slice(2);
// The paths of leases accept no password, so the secret must be a token.
const token = process.env.RAFTKV_TOKEN || process.env.RAFTKV_PASSWORD;
const headers = { "X-Raftkv": "1", ...(token ? { Authorization: `Bearer ${token}` } : {}) };
const certs = process.env.RAFTKV_CERTS;
const [ca, cert, key] = certs ? ["ca", "cert", "key"].map((name) => readFileSync(`${certs}/${name}.pem`)) : [];
let currentNode = 0;
const stopping = new AbortController();

class RequestError extends Error {
  /** Also moves to the next node. @param {number} node @param {string} message */
  constructor(node, message) {
    super(`${nodes[node]}: ${message}`);
    currentNode = (node + 1) % nodes.length;
  }
}

/**
 * Reports a failed request, and pauses before the caller's next attempt. A failed write may have been applied.
 * @param {unknown} error
 */
async function tolerateFailure(error) {
  if (!(error instanceof RequestError)) throw error;
  console.error(`request failed: ${error.message}`);
  await sleep(250);
}

/** Sleeps, but wakes up when the service must stop. @param {number} milliseconds */
async function pause(milliseconds) {
  await sleep(milliseconds, undefined, { signal: stopping.signal }).catch(() => {});
}

/**
 * Sends a request once, and yields the text of the response as it arrives.
 * @param {number} node @param {string} path @param {object | undefined} body @param {number} timeout
 * @returns {AsyncGenerator<string>}
 */
async function* request(node, path, body, timeout) {
  const options = { method: body ? "POST" : "GET", headers, timeout, ca, cert, key };
  const outgoing = (certs ? https : http).request(`${certs ? "https" : "http"}://${nodes[node]}${path}`, options);
  outgoing.on("timeout", () => outgoing.destroy(new Error("timed out")));
  try {
    /** @type {http.IncomingMessage} */
    const response = await new Promise((resolve, reject) => {
      outgoing.on("response", resolve).on("error", reject).end(JSON.stringify(body));
    });
    response.setEncoding("utf8");
    if (response.statusCode !== 200) throw new Error((await response.toArray()).join("").trim());
    yield* response;
  } catch (error) {
    throw new RequestError(node, String(error));
  }
}

/** @param {string} path @param {object} [body] */
async function call(path, body) {
  const node = currentNode;
  let text = "";
  for await (const part of request(node, path, body, CALL_TIMEOUT_MS)) text += part;
  // A keep-alive is a stream, so it can break off or report an error after the status 200.
  const answer = text.endsWith("\n") ? JSON.parse(text) : { error: "the response is incomplete" };
  if (answer.error) throw new RequestError(node, JSON.stringify(answer.error));
  return answer;
}

/**
 * Returns a revision, and the keys with their values at that revision.
 * @param {string} prefix
 * @returns {Promise<{ revision: number, pairs: any[] }>}
 */
async function read(prefix) {
  let page = await call(`/v1/keys?prefix=${prefix}&values`);
  const pairs = page.pairs;
  while (page.next) {
    page = await call(page.next);
    pairs.push(...page.pairs);
  }
  return { revision: page.revision, pairs };
}

/**
 * Yields all changes of each later revision together, so the caller never sees half of a transaction.
 * @param {string} prefix @param {number} after
 */
async function* watch(prefix, after) {
  const node = currentNode;
  let changes = [];
  let unfinished = "";
  for await (const part of request(node, `/v1/watch?prefix=${prefix}&from=${after + 1}`, undefined, WATCH_TIMEOUT_MS)) {
    const events = (unfinished + part).split("\n\n");
    unfinished = events.pop() ?? "";
    for (const event of events) {
      const lines = event.split("\n");
      const data = lines.find((line) => line.startsWith("data: "));
      // Only the last event of a revision has an id.
      const isComplete = lines.some((line) => line.startsWith("id: "));
      if (data) changes.push(JSON.parse(data.slice("data: ".length)));
      if (isComplete && changes.length > 0) {
        yield changes;
        changes = [];
      }
    }
  }
  throw new RequestError(node, "the watch has ended");
}

/** Your code goes here. Don't log real values, which may be secrets. @param {Map<string, any>} values */
function applyConfiguration(values) {
  console.log(`configuration: ${JSON.stringify(Object.fromEntries([...values].sort()))}`);
}

/**
 * Reads all keys again after each broken watch, because a compaction or a new cluster may lack the next revision.
 * @param {(value: void) => void} onLoaded
 */
async function followConfiguration(onLoaded) {
  while (true) {
    try {
      const { revision, pairs } = await read(CONFIG_PREFIX);
      // A key or a value that is not UTF-8 arrives as { hex: ... }.
      const values = new Map(pairs.map((pair) => [pair.key.hex ?? pair.key, pair.value]));
      applyConfiguration(new Map(values));
      onLoaded();
      // The watch starts right after the revision of the read, so it misses no change.
      for await (const changes of watch(CONFIG_PREFIX, revision)) {
        for (const change of changes) {
          const name = change.key.hex ?? change.key;
          if (change.event === "PUT") values.set(name, change.value);
          else values.delete(name);
        }
        applyConfiguration(new Map(values));
      }
    } catch (error) {
      await tolerateFailure(error);
    }
  }
}

/** The cluster deletes the keys of a lease after its keep-alives have stopped, for example in a crash. */
class Lease {
  renewedAt = -Infinity;
  hasEnded = false;

  /** @param {string} id It stays a string, because a number would lose its last digits. */
  constructor(id) {
    this.id = id;
    void this.keepAlive();
  }

  async keepAlive() {
    while (!this.hasEnded) {
      try {
        // The TTL counts from the request, because the response may be delayed.
        const sentAt = performance.now();
        const { result } = await call("/v3/lease/keepalive", { ID: this.id });
        if (result.TTL) {
          this.renewedAt = sentAt;
          await sleep(TTL_MS / 5);
        } else {
          this.hasEnded = true;
        }
      } catch (error) {
        await tolerateFailure(error);
      }
    }
  }

  /** The last quarter of the TTL is the margin for one step of work, and for clocks that differ in speed. */
  isCertain() {
    return !this.hasEnded && performance.now() < this.renewedAt + TTL_MS * 0.75;
  }

  /** @param {string} name @param {string} value */
  async put(name, value) {
    await call("/v1/txn", transaction([], { put: name, value, lease: this.id }));
  }

  async revoke() {
    for (let attempt = 0; attempt < nodes.length && !this.hasEnded; attempt++) {
      try {
        await call("/v3/lease/revoke", { ID: this.id });
        this.hasEnded = true;
      } catch (error) {
        await tolerateFailure(error);
      }
    }
  }
}

/** @param {object[]} conditions @param {object} write */
function transaction(conditions, write) {
  // oxlint-disable-next-line no-thenable -- The HTTP API names this field, and nobody awaits the object.
  return { if: conditions, then: [write] };
}

/**
 * Your code goes here, in steps of at most 2 s. Returns false if the lock is lost.
 *
 * A process can freeze just before a write, and wake up after another has got the lock. So each write to raftkv needs
 * the condition `stillHeld`. Any other store must get the number `fencing`, and reject lower numbers afterwards.
 * @param {object} stillHeld @param {number} fencing
 */
async function work(stillHeld, fencing) {
  const answer = await call("/v1/txn", transaction([stillHeld], { put: "report", value: `${address} ${fencing}` }));
  return answer.committed;
}

/** A key whose lease does not exist, for example after an import, would block the lock's queue for ever. @param {string} key */
async function removeIfOrphaned(key) {
  const lease = await call("/v3/lease/timetolive", { ID: key.slice(LOCK_PREFIX.length) });
  if (lease.TTL === "-1") await call("/v1/txn", transaction([], { delete: key }));
}

/** Each candidate has a key in the lock's queue. The oldest key holds the lock. @param {Lease} lease */
async function workIfFirst(lease) {
  const ownKey = LOCK_PREFIX + lease.id;
  const { revision, pairs: queue } = await read(LOCK_PREFIX);
  if (queue.every((pair) => pair.key !== ownKey)) {
    await lease.put(ownKey, address);
    console.log("waiting for the lock");
    return;
  }
  const [first] = queue.sort((one, other) => one.create_revision - other.create_revision);
  if (first.key !== ownKey) {
    await removeIfOrphaned(first.key);
    return;
  }
  if (!lease.isCertain()) return;
  console.log(`working with fencing number ${revision}`);
  const stillHeld = { key: ownKey, created: first.create_revision };
  while (lease.isCertain() && !stopping.signal.aborted) {
    try {
      if (!(await work(stillHeld, revision))) break;
      await pause(1000);
    } catch (error) {
      await tolerateFailure(error);
    }
  }
  console.log("stopped working");
}

/** Returns after a signal, or when the lease has ended, for example during a freeze. @param {Lease} lease */
async function serve(lease) {
  let isRegistered = false;
  while (!lease.hasEnded && !stopping.signal.aborted) {
    try {
      if (!isRegistered) {
        await lease.put(SERVICES_PREFIX + address, address);
        isRegistered = true;
        console.log(`registered as ${SERVICES_PREFIX}${address}`);
      }
      await workIfFirst(lease);
      await pause(500);
    } catch (error) {
      await tolerateFailure(error);
    }
  }
}

if (nodes.length === 0) {
  console.error("usage: service.mjs OWN_ADDRESS HOST:PORT...");
  process.exit(1);
}
await new Promise((onLoaded) => void followConfiguration(onLoaded));
process.on("SIGINT", () => stopping.abort());
process.on("SIGTERM", () => stopping.abort());
while (!stopping.signal.aborted) {
  try {
    const granted = await call("/v3/lease/grant", { TTL: TTL_MS / 1000 });
    const lease = new Lease(granted.ID);
    await serve(lease);
    // Ends the registration and frees the lock at once. The work must have stopped before.
    await lease.revoke();
  } catch (error) {
    await tolerateFailure(error);
  }
}
process.exit(0);
