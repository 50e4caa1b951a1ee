// Starts two servers at once with redis-memory-server, twice. `fixtures` runs this.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import Redis from "ioredis";
import { RedisMemoryServer } from "redis-memory-server";

async function useServer() {
  const server = await RedisMemoryServer.create();
  const client = new Redis({ host: await server.getHost(), port: await server.getPort(), db: 2 });
  try {
    assert.match(await client.info(), /quorate_version/);
    assert.equal(await client.lpush("jobs", "one"), 1);
  } finally {
    client.disconnect();
    await server.stop();
  }
}

for (let round = 0; round < 2; round++) await Promise.all([useServer(), useServer()]);
assert.deepEqual(readdirSync(".").filter((name) => name.startsWith("quorate")), []);
console.log("ok redis-memory-server");
