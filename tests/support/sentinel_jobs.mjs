// A BullMQ producer and worker for sentinel_jobs.py. The arguments are the queue and the ports of the Sentinels.

import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

const PAUSE_MS = 50;
const COMPLETED_MAX = 100;

const [name, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: 'localhost', port: Number(port) }));
// These are the settings of docs/develop/sentinel-clients.md.
const connection = {
  sentinels, name: 'mymaster', failoverDetector: true, sentinelCommandTimeout: 300, disconnectTimeout: 100,
  retryStrategy: () => 100, socketTimeout: 12000,
};
const log = (who) => (error) => console.error(new Date().toISOString(), who, error.message);

new Worker(name, async () => 'sent', { connection }).on('error', log('worker'));
const queue = new Queue(name, { connection }).on('error', log('queue'));
for (;;) {
  await queue.add('mail', {}, { removeOnComplete: COMPLETED_MAX }).catch(log('add'));
  await sleep(PAUSE_MS);
}
