// The BullMQ side of `jobs` and `network`. Each line of input is an order, and gets a line of numbers:
//   add HOST PORT SECONDS           adds jobs one by one, from many callers, for so long; gives a count and seconds
//   complete HOST PORT COUNT        lets a worker complete so many; gives the same
//   add-waitaof ...                 adds, and each caller confirms that with WAITAOF on a connection of its own
//   add-postgres, complete-postgres the same two, with PostgreSQL as the backend
//   run HOST PORT SECONDS CALLERS   each caller adds a job and awaits its completion; gives milliseconds for each job
//   run-waitaof ...                 the same, and each caller confirms with WAITAOF that its job was added
// One process takes all orders, so that its code is compiled before anything is measured.

import { createInterface } from 'node:readline';
import { Queue, Worker, createPostgresBackend } from 'bullmq';
import { Redis } from 'ioredis';

const CONCURRENCY = 50;
/** BullMQ's guide asks for a pool that suits the concurrency. */
const POSTGRES = { user: 'postgres', max: CONCURRENCY, migrate: true };
const DATA = { to: 'ann@example.com', subject: 'Your order', order: 123456, text: 'x'.repeat(64) };

/** @typedef {{ host: string, port: number }} Address */
/** @typedef {[count: number, seconds: number]} Done */

/**
 * Calls `addOne` from all callers, again and again.
 * @type {(seconds: number, addOne: (caller: number) => Promise<unknown>) => Promise<Done>}
 */
async function repeat(seconds, addOne) {
  const began = performance.now();
  let count = 0;
  const call = async (/** @type {unknown} */ _, /** @type {number} */ caller) => {
    for (; performance.now() < began + seconds * 1000; count++) await addOne(caller);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, call));
  return [count, (performance.now() - began) / 1000];
}

/** @type {(connection: Address, seconds: number, backend?: typeof createPostgresBackend) => Promise<Done>} */
async function add(connection, seconds, backend) {
  const queue = new Queue('bench', { connection }, backend);
  await queue.waitUntilReady();
  const done = await repeat(seconds, () => queue.add('mail', DATA, { removeOnComplete: true }));
  await queue.close();
  return done;
}

/** @type {(connection: Address, seconds: number) => Promise<Done>} */
async function addAndWait(connection, seconds) {
  const links = Array.from({ length: CONCURRENCY }, () => new Redis(connection));
  const queues = links.map((link) => new Queue('bench', { connection: link }));
  await Promise.all(queues.map((queue) => queue.waitUntilReady()));
  const done = await repeat(seconds, async (caller) => {
    await queues[caller].add('mail', DATA, { removeOnComplete: true });
    await waitAof(links[caller], caller === 0 ? 1 : 0);
  });
  await Promise.all(queues.map((queue) => queue.close()));
  links.forEach((link) => link.disconnect());
  return done;
}

/** @type {(connection: Address, count: number, backend?: typeof createPostgresBackend) => Promise<Done>} */
async function complete(connection, count, backend) {
  const options = { connection, concurrency: CONCURRENCY, autorun: false };
  const worker = new Worker('bench', async () => 'sent', options, backend);
  await worker.waitUntilReady();
  const began = performance.now();
  let completed = 0;
  await new Promise((resolve, reject) => {
    worker.on('error', reject).on('failed', (_, error) => reject(error));
    worker.on('completed', () => ++completed === count && resolve(undefined));
    worker.run().catch(reject);
  });
  const took = performance.now() - began;
  await worker.close();
  return [count, took / 1000];
}

/**
 * Waits until the primary and a replica have synced the writes of a connection. `load.c` explains the timeout.
 * @type {(link: Redis, timeout: number) => Promise<void>}
 */
async function waitAof(link, timeout) {
  for (let synced = [0]; synced.includes(0); ) {
    synced = /** @type {number[]} */ (await link.call('WAITAOF', 1, 1, timeout));
  }
}

/**
 * Measures as `load.c` does. There is one queue, and for each caller a connection and a worker.
 * @type {(connection: Address, seconds: number, callers: number, waits: boolean) => Promise<number[]>}
 */
async function run(connection, seconds, callers, waits) {
  // Jobs that are under way at the end stay behind, so each run has its own queue.
  const name = `run-${Date.now()}`;
  const links = Array.from({ length: callers }, () => new Redis(connection));
  const queues = links.map((link) => new Queue(name, { connection: link }));
  const workers = links.map(() => new Worker(name, async () => 'sent', { connection }));
  /** @type {((value: unknown) => void)[]} */
  const onCompleted = [];
  /** @type {number[]} */
  const latencies = [];
  let [started, finished, end] = [0, 0, 0];
  await new Promise((resolve, reject) => {
    for (const worker of workers) {
      worker.on('error', reject).on('failed', (_, error) => reject(error));
      worker.on('completed', (job) => onCompleted[job.data.caller](undefined));
    }
    const call = async (/** @type {Queue} */ queue, /** @type {number} */ caller) => {
      for (let began = Infinity; finished < callers; ) {
        const completed = new Promise((done) => (onCompleted[caller] = done));
        await queue.add('mail', { ...DATA, caller }, { removeOnComplete: true });
        if (waits) await waitAof(links[caller], caller === 0 ? 1 : 0);
        await completed;
        const time = performance.now();
        if (began < end) latencies.push(time - began);
        if (began < end && time >= end && ++finished === callers) resolve(undefined);
        if (began === Infinity && ++started === callers) end = time + seconds * 1000;
        began = time;
      }
    };
    queues.forEach((queue, caller) => call(queue, caller).catch(reject));
  });
  await Promise.all([...workers, ...queues].map((one) => one.close()));
  links.forEach((link) => link.disconnect());
  return latencies;
}

/** @type {Record<string, (connection: Address, amount: number, callers: number) => Promise<number[]>>} */
const ORDERS = {
  add: (connection, seconds) => add(connection, seconds),
  'add-waitaof': addAndWait,
  complete: (connection, count) => complete(connection, count),
  'add-postgres': (address, seconds) => add({ ...address, ...POSTGRES }, seconds, createPostgresBackend),
  'complete-postgres': (address, count) => complete({ ...address, ...POSTGRES }, count, createPostgresBackend),
  run: (connection, seconds, callers) => run(connection, seconds, callers, false),
  'run-waitaof': (connection, seconds, callers) => run(connection, seconds, callers, true),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [order, host, port, amount, callers] = line.split(' ');
  console.log((await ORDERS[order]({ host, port: Number(port) }, Number(amount), Number(callers))).join(' '));
}
