// The applications in JavaScript for clients.py. `example.mjs` is their client, as the manual prints it.

import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'bullmq';
import * as example from './example.mjs';

const NUMBERS_MAX = 100_000;
const PAUSE_MS = 100;
// A job that was taken by a reply that got lost runs when its lock has expired: by default after a minute.
const STALLED = { lockDuration: 3000, stalledInterval: 1000, maxStalledCount: 100 };

const [prefix] = process.argv.slice(2);
const { client, connection, queue } = example;
const note = (what, key) => console.log(what, key, Date.now() / 1000);
const complain = (error) => console.error(new Date().toISOString(), error.message);
const write = queue ? (key) => queue.add('job', key, { removeOnComplete: true }) : (key) => client.set(key, 1);

(queue ?? client).on('error', complain);
if (queue) new Worker(queue.name, async (job) => note('done', job.data), { connection, ...STALLED }).on('error', complain);
for (let number = 0; number < NUMBERS_MAX; number++) {
  const key = `${prefix}:${number}`;
  await write(key).then(() => note('acknowledged', key), complain);
  await sleep(PAUSE_MS);
}
process.exit(1);
