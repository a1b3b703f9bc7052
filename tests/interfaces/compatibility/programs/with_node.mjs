// node-redis and ioredis on the node at $NODE.

import { deepEqual, equal, rejects } from "node:assert/strict";
import IoRedis from "ioredis";
import { createClient, WatchError } from "redis";

const url = `redis://${process.env.NODE}`;
const io = new IoRedis(url, { connectionName: "test" });

for (const RESP of [2, 3]) {
  const store = await createClient({ url, RESP, name: "test" }).connect();
  await store.flushDb();
  await Promise.all(Array.from({ length: 100 }, (_, at) => store.set(`k${at}`, "é", { EX: 100 })));
  deepEqual(await store.multi().incr("n").mGet(["k0", "absent"]).exec(), [1, ["é", null]]);
  await store.watch("n");
  equal(await io.incr("n"), 2);
  await rejects(store.multi().incr("n").exec(), WatchError);
  let scanned = 0;
  for await (const keys of store.scanIterator({ MATCH: "k*" })) scanned += keys.length;
  equal(scanned, 100);
  await store.close();
}

deepEqual(await io.multi().incr("n").get("k0").exec(), [[null, 3], [null, "é"]]);
equal((await io.scanStream({ match: "k*" }).toArray()).flat().length, 100);
await rejects(io.hset("h", "a", "b"), /hashes are not supported/);
await io.set("done", "yes");
await io.quit();
