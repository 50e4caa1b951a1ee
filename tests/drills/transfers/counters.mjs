// Increments counters with ioredis until SIGTERM, and then prints a result for each. ioredis sends a request again if
// its connection ends before the reply.

import Redis from 'ioredis';

const INTERVAL_MS = 5;
const ROUNDS_MAX = 1_000_000;
const host = '127.0.0.1';
const sentinels = process.env.SENTINEL_PORTS.split(' ').map((port) => ({ host, port: Number(port) }));
const throughSentinels = { sentinels, name: 'mymaster' };

let isStopping = false;
process.on('SIGTERM', () => {
  isStopping = true;
});

// Increments `key` every few milliseconds. Unless `awaitsReply`, several requests are in flight at a time.
async function count(key, options, awaitsReply) {
  const client = new Redis(options);
  const result = { key, sent: 0, failed: 0, closes: 0, pause: 0 };
  client.on('error', (error) => console.error(key, error.message));
  await client.ping();
  client.on('close', () => (result.closes += 1));
  console.log(`ready ${key}`);
  const open = new Set();
  while (!isStopping && result.sent < ROUNDS_MAX) {
    const start = performance.now();
    result.sent += 1;
    const reply = client
      .incr(key)
      .catch(() => (result.failed += 1))
      .then(() => {
        result.pause = Math.max(result.pause, Math.round(performance.now() - start));
        open.delete(reply);
      });
    open.add(reply);
    if (awaitsReply) await reply;
    await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
  }
  await Promise.all(open);
  console.log(`result ${JSON.stringify(result)}`);
  client.disconnect();
}

await Promise.all([
  count('sentinel', throughSentinels, true),
  count('sentinel-pipelined', throughSentinels, false),
  count('one-address-pipelined', { host, port: Number(process.env.NODE_PORT) }, false),
]);
