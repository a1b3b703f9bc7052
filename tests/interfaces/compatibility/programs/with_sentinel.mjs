// ioredis with the nodes in $SENTINELS as its sentinels, and perhaps with the login $LOGIN_NAME and $LOGIN_PASSWORD.
// The program stores each line of its input as a key. It answers with the number of keys and the id of its master.

import { createInterface } from "node:readline";
import IoRedis from "ioredis";

/**
 * @param {string} address
 * @returns {{host: string, port: number}}
 */
function sentinelAt(address) {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
}

const { SENTINELS = "", LOGIN_NAME: username, LOGIN_PASSWORD: password } = process.env;
const store = new IoRedis({
  sentinels: SENTINELS.split(",").map(sentinelAt),
  name: "mymaster",
  username,
  password,
  sentinelUsername: username,
  sentinelPassword: password,
  // A frozen node keeps its connections open. So the client needs a timeout for the master, and one for the sentinels.
  socketTimeout: 500,
  sentinelCommandTimeout: 500,
});
store.on("error", (error) => console.error(`ioredis: ${error.message}`));

for await (const key of createInterface({ input: process.stdin })) {
  await store.set(key, "stored");
  const id = (await store.info("raftkv")).match(/raftkv_id:(\d+)/)?.[1];
  console.log(`${await store.dbsize()} keys at node ${id}`);
}
store.disconnect();
