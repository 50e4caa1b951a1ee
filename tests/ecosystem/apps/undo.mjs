// BullMQ's producers or one of its workers, for undo.py.

import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

// The braces keep the queue's keys in one slot, as shards require.
const QUEUE = '{mail}';
const PRODUCERS = 9;
const DELAY_MS = 2000;
// A job that was active at the flush runs again when its lock has expired: by default after a minute.
const STALLED = { lockDuration: 1500, stalledInterval: 500, maxStalledCount: 100 };
const { PORTS, ROLE, DB, CONCURRENCY, JOB_MS } = process.env;

const connections = PORTS.split(' ').map((port) => ({ host: '127.0.0.1', port: Number(port), db: Number(DB ?? 0) }));
let jobs = 0;

async function produce(connection) {
  const queue = new Queue(QUEUE, { connection });
  for (;;) {
    const number = jobs++;
    const options = [{}, { priority: 5 }, {}, { delay: DELAY_MS }][number % 4];
    const job = await queue.add('job', number, options);
    console.log(`acknowledged ${number} ${job.id}`);
    await sleep(5);
  }
}

async function work(job) {
  await sleep(Number(JOB_MS));
  console.log(`done ${job.data} ${job.id}`);
}

if (ROLE === 'producers') {
  for (let at = 0; at < PRODUCERS; at++) produce(connections[at % connections.length]);
} else {
  const worker = new Worker(QUEUE, work, { connection: connections[0], concurrency: Number(CONCURRENCY), ...STALLED });
  // The flush takes away the jobs that are active.
  worker.on('error', () => {});
}
