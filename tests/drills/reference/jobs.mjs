// BullMQ for record.py. Each line of input is a request in JSON, and gets one line of output.
// The argument is the folder with the application's password and the certificate of the CA.

import fs from 'node:fs';
import { createInterface } from 'node:readline';
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';

const QUEUE = '{mail}';
// A request that is sent twice could add its job twice, so a connection is never reopened.
const NO_RETRIES = { retryStrategy: null, maxRetriesPerRequest: null, enableReadyCheck: false, lazyConnect: true };
const TIMEOUTS = { connectTimeout: 5000, socketTimeout: 10_000 };
const read = (name) => fs.readFileSync(`${process.argv[2]}/${name}`, 'utf8').trim();
const ignore = () => {};
const queues = new Map();

async function open(host, db, mustWork) {
  const name = `${host}/${db}/${read('ca.pem')}`;
  // The node may have been lost without a word.
  if (mustWork) await queues.get(name)?.opts.connection.ping().catch(() => queues.delete(name));
  if (!queues.has(name)) {
    const login = { username: 'app', password: read('app.password'), tls: { ca: read('ca.pem') } };
    const connection = new Redis({ host, port: 9000, db, ...login, ...NO_RETRIES, ...TIMEOUTS }).on('error', ignore);
    connection.on('end', () => queues.get(name)?.opts.connection === connection && queues.delete(name));
    await connection.connect();
    // Opening a queue must not write, because the checks read through it.
    queues.set(name, new Queue(QUEUE, { connection, skipMetasUpdate: true }).on('error', ignore));
  }
  return queues.get(name);
}

const actions = {
  add: async (queue, number) => (await queue.add('job', { number }, { priority: number % 2, removeOnComplete: true })).id,

  list: async (queue) => (await queue.getJobs(['waiting', 'prioritized'])).map((job) => job.data.number),

  async work(queue) {
    const worker = new Worker(QUEUE, null, { connection: queue.opts.connection }).on('error', ignore);
    const done = [];
    for (let job; (job = await worker.getNextJob('token', { block: false })); ) {
      await job.moveToCompleted('sent', 'token', false);
      done.push(job.data.number);
    }
    await worker.close();
    return done;
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const { action, host, db, number } = JSON.parse(line);
  try {
    console.log(JSON.stringify({ result: await actions[action](await open(host, db, action !== 'add'), number) }));
  } catch (error) {
    console.log(JSON.stringify({ error: error.message }));
  }
}
