// BullMQ's producer and worker, for full.py. The first job outlasts its lock, so the worker must extend that.

import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

const LOCK_MS = 2000;
const connection = { host: '127.0.0.1', port: Number(process.env.PORT) };

/** @param {import('bullmq').Job} job */
async function work(job) {
  await job.updateProgress(50);
  await job.log('half way');
  if (job.data.number === 0) await sleep(2 * LOCK_MS);
}

if (process.argv[2] === 'work') {
  new Worker('full', work, { connection, lockDuration: LOCK_MS, stalledInterval: LOCK_MS })
    .on('completed', (job) => console.log(`done ${job.data.number}`))
    .on('error', console.error);
} else {
  const queue = new Queue('full', { connection }).on('error', console.error);
  for (let number = 0; ; number++) {
    await queue.add('job', { number, text: 'x'.repeat(1000) }, { removeOnComplete: true });
    console.log(`added ${number}`);
  }
}
