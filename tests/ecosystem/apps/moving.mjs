// A BullMQ producer and its workers, for moving.py.

import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

const INTERVAL_MS = 20;
// A job that was active during a cut-over runs again when its lock has expired: by default after a minute.
const STALLED = { lockDuration: 1500, stalledInterval: 500, maxStalledCount: 100 };
const { PORT, STAGE, WORKED_QUEUES } = process.env;

const connection = { host: '127.0.0.1', port: Number(PORT) };
const queues = ['now', 'later'].map((name) => new Queue(name, { connection }));
const work = async (job) => console.log(`done ${job.data}`);
const workers = WORKED_QUEUES.split(' ').map((name) => new Worker(name, work, { connection, ...STALLED }));
[...queues, ...workers].forEach((part) => part.on('error', () => {}));

for (let number = 0; ; number++) {
  const job = `${STAGE}-${number}`;
  await queues[number % 2].add('job', job).then(
    () => console.log(`acknowledged ${job}`),
    (error) => console.log(`refused ${job} ${error.message}`),
  );
  await sleep(INTERVAL_MS);
}
