// Adds jobs to the BullMQ queue of an example, and runs them.

import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'bullmq';
import { connection, queue } from './example.mjs';

const NUMBERS_MAX = 10_000;
const INTERVAL_MS = 40;
// A job that was taken by a reply that got lost runs when its lock has expired: by default after a minute.
const STALLED = process.env.DEFAULTS ? {} : { lockDuration: 1500, stalledInterval: 500, maxStalledCount: 10 };

const worker = new Worker(queue.name, async (job) => console.log(`done ${job.data}`), { connection, ...STALLED });
[queue, worker].forEach((part) => part.on('error', console.error));
for (let number = 1; number < NUMBERS_MAX; number++) {
  await queue.add('job', number).then(() => console.log(`acknowledged ${number}`), console.error);
  await sleep(INTERVAL_MS);
}
process.exit();
