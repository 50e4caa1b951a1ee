// A producer and a worker of BullMQ, which know only the service's address. Prints the ID of each acknowledged job.
//
//   node jobs.mjs CONNECTION_AS_JSON
import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

// A machine that vanishes closes no connection, so the client needs timeouts.
const timeouts = { socketTimeout: 5000, connectTimeout: 2000, retryStrategy: () => 200 };
const connection = { ...JSON.parse(process.argv[2]), ...timeouts };
const report = (error) => console.error(error.message);
const patience = { drainDelay: 1, lockDuration: 4000, stalledInterval: 1000, maxStalledCount: 100, runRetryDelay: 500 };
const queue = new Queue('jobs', { connection }).on('error', report);
new Worker('jobs', async () => {}, { connection, concurrency: 4, ...patience }).on('error', report);

for (let number = 0; ; number++) {
  const jobId = `job-${process.pid}-${number}`;
  await queue.add('job', {}, { jobId }).then(() => console.log(jobId), report);
  await sleep(50);
}
