// ioredis and the libraries that build on it, on the node at $NODE. The argument names the check.

import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import IoRedis from "ioredis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import Redlock from "redlock";

const url = `redis://${process.env.NODE}`;
const store = new IoRedis(url);

/**
 * If SELECT fails, ioredis goes on in database 0.
 * @returns {Promise<void>}
 */
async function checkDatabase() {
  const database = new IoRedis(`${url}/1`);
  await store.set("key", "zero");
  await database.set("key", "one");
  deepEqual([await store.get("key"), await database.get("key")], ["zero", "one"]);
  await database.flushdb();
  deepEqual([await store.get("key"), await database.get("key")], ["zero", null]);
  await database.quit();
}

/** @returns {Promise<void>} */
async function checkLimiter() {
  const clients = Array.from({ length: 4 }, () => new IoRedis(url));
  const limiters = clients.map((storeClient) => new RateLimiterRedis({ storeClient, points: 30, duration: 1000 }));
  const results = await Promise.allSettled(Array.from({ length: 100 }, (_, at) => limiters[at % 4].consume("ada")));
  const refusals = results.filter((result) => result.status === "rejected");
  equal(refusals.length, 70);
  // The library rejects with an Error if the store fails.
  ok(refusals.every(({ reason }) => reason instanceof RateLimiterRes && reason.msBeforeNext > 0));

  const [limiter] = limiters;
  equal((await limiter.get("ada"))?.consumedPoints, 100);
  equal((await limiter.reward("ada", 80)).remainingPoints, 10);
  await limiter.block("bob", 1000);
  await rejects(limiter.consume("bob"), RateLimiterRes);
  ok(await limiter.delete("bob"));
  equal((await limiter.consume("bob")).remainingPoints, 29);
  await Promise.all(clients.map((client) => client.quit()));
}

/**
 * The whole cluster is one server for Redlock.
 * @returns {Promise<void>}
 */
async function checkRedlock() {
  const redlock = new Redlock([store], { retryCount: 0 });
  redlock.on("clientError", (/** @type {Error} */ error) => {
    throw error;
  });
  const lock = await redlock.lock(["left", "right"], 1_000_000);
  await rejects(redlock.lock("right", 1_000_000), Redlock.LockError);
  await lock.extend(5_000_000);
  ok((await store.pttl("left")) > 1_000_000);
  await lock.unlock();
  equal(await store.exists("left", "right"), 0);

  const successor = await redlock.lock("right", 1_000_000);
  await rejects(lock.unlock(), Redlock.LockError);
  equal(await store.get("right"), successor.value);
}

/** @type {Record<string, () => Promise<void>>} */
const checks = { database: checkDatabase, limiter: checkLimiter, redlock: checkRedlock };
await checks[process.argv[2]]();
await store.set("done", "yes");
await store.quit();
