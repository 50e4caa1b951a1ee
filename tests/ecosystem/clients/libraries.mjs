// Locks and rate limits of Node.js, each shared by clients of different nodes.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import Redis from 'ioredis';
import { RedisStore } from 'rate-limit-redis';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import { Mutex, Semaphore } from 'redis-semaphore';
import Redlock4 from 'redlock';
import Redlock5 from 'redlock5';
import { IoredisAdapter, createLock } from 'redlock-universal';
import { RedisRateLimiter } from 'rolling-rate-limiter';
import { PORTS, check } from './checks.mjs';

const clients = PORTS.map((port) => new Redis(port));
const atOnce = (users, count, use) => Array.from({ length: count }, (_, turn) => use(users[turn % users.length]));

for (const [name, Redlock] of [['redlock 4', Redlock4], ['redlock 5', Redlock5]]) {
  await check(name, async () => {
    const [first, second] = clients.map((client) => new Redlock([client], { retryCount: 0 }));
    const tag = randomUUID();
    const keys = [`{${tag}}a`, `{${tag}}b`];
    const lock = await first.acquire(keys, 5000);
    await assert.rejects(second.acquire([keys[1]], 5000));
    const longer = await lock.extend(60_000);
    assert.ok((await clients[1].pttl(keys[1])) > 5000);
    await first.release(longer);
    await second.release(await second.acquire(keys, 5000));
  });
}

await check('redlock-universal', async () => {
  const options = { key: randomUUID(), ttl: 5000, retryAttempts: 0 };
  const [first, second] = clients.map((client) => createLock({ adapter: new IoredisAdapter(client), ...options }));
  const handle = await first.acquire();
  await assert.rejects(second.acquire());
  assert.ok(await first.extend(handle, 60_000));
  assert.ok(await first.release(handle));
  assert.equal(await second.using(async () => 'held'), 'held');
});

await check('redis-semaphore', async () => {
  const options = { acquireAttemptsLimit: 1 };
  for (const [make, limit] of [
    [(client, key) => new Mutex(client, key, options), 1],
    [(client, key) => new Semaphore(client, key, 3, options), 3],
  ]) {
    const key = randomUUID();
    // The second round finds what the first has released.
    for (let round = 0; round < 2; round += 1) {
      const all = atOnce(clients, 12, (client) => make(client, key));
      const acquired = await Promise.all(all.map((one) => one.tryAcquire()));
      assert.equal(acquired.filter(Boolean).length, limit);
      await Promise.all(all.filter((_, at) => acquired[at]).map((one) => one.release()));
    }
  }
});

await check('rolling-rate-limiter', async () => {
  const options = { namespace: randomUUID(), interval: 60_000, maxInInterval: 20 };
  const limiters = clients.map((client) => new RedisRateLimiter({ client, ...options }));
  const refused = await Promise.all(atOnce(limiters, 50, (limiter) => limiter.limit('ann')));
  assert.equal(refused.filter(Boolean).length, 30);
});

await check('rate-limiter-flexible', async () => {
  const key = randomUUID();
  const limiters = clients.map((storeClient) => new RateLimiterRedis({ storeClient, points: 20, duration: 60 }));
  const results = await Promise.allSettled(atOnce(limiters, 50, (limiter) => limiter.consume(key)));
  assert.equal(results.filter(({ status }) => status === 'fulfilled').length, 20);
  assert.equal((await limiters[0].get(key)).consumedPoints, 50);
});

await check('rate-limit-redis', async () => {
  const key = randomUUID();
  const stores = clients.map((client) => new RedisStore({ sendCommand: (...words) => client.call(...words) }));
  await Promise.all(stores.map((store) => store.init({ windowMs: 60_000 })));
  const results = await Promise.all(atOnce(stores, 50, (store) => store.increment(key)));
  assert.equal(new Set(results.map(({ totalHits }) => totalHits)).size, 50);
  assert.equal((await stores[0].get(key)).totalHits, 50);
});

clients.forEach((client) => client.disconnect());
