// The writer for the libraries of Node.js. ../test_failover.py describes its arguments, input and output.

import { createInterface } from "node:readline";

const TIMEOUT_MS = 2000;

/** @typedef {(key: string) => Promise<unknown>} Write */

const [library, ...addresses] = process.argv.slice(2);
const sentinels = addresses.map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

/** @returns {Promise<Write>} */
async function withNodeRedis() {
  const { createSentinel } = await import("redis");
  const client = createSentinel({
    name: "mymaster",
    sentinelRootNodes: sentinels,
    // The client listens to one sentinel, which may be the frozen node. The pings keep a healthy connection from timing out.
    sentinelClientOptions: { pingInterval: TIMEOUT_MS / 2, socket: { socketTimeout: TIMEOUT_MS } },
  });
  client.on("error", console.error);
  await client.connect();
  return (key) => client.set(key, "stored");
}

/** @returns {Promise<Write>} */
async function withIoredis() {
  const { Redis } = await import("ioredis");
  const client = new Redis({ name: "mymaster", sentinels, socketTimeout: TIMEOUT_MS, sentinelCommandTimeout: TIMEOUT_MS });
  client.on("error", console.error);
  return (key) => client.set(key, "stored");
}

/** @returns {Promise<Write>} */
async function withEtcd3() {
  const { Etcd3 } = await import("etcd3");
  const client = new Etcd3({
    hosts: addresses,
    // A deadline would also end the streams of watches and leases.
    defaultCallOptions: (call) => (call.isStream ? {} : { deadline: Date.now() + TIMEOUT_MS }),
  });
  return (key) => client.put(key).value("stored").exec();
}

/** @type {Record<string, () => Promise<Write>>} */
const libraries = { "node-redis": withNodeRedis, ioredis: withIoredis, etcd3: withEtcd3 };
const write = await libraries[library]();
for await (const key of createInterface({ input: process.stdin })) {
  try {
    await write(key);
    console.log("ok");
  } catch (error) {
    console.error(error);
    console.log("failed");
  }
}
process.exit();
