// The BullMQ side of `spill`. It carries out one order, and prints the seconds that this has taken:
//   node spill.mjs PORT add FIRST COUNT BYTES   adds the jobs with these numbers, each with so many bytes of data
//   node spill.mjs PORT complete COUNT BYTES    runs the jobs with the numbers below COUNT, and checks their data
//   node spill.mjs PORT list COUNT BYTES        lists jobs at both ends and in the middle of a backlog of COUNT
//   node spill.mjs PORT remove NUMBER           removes one waiting job, and adds it again
//   node spill.mjs PORT clean|drain|obliterate  removes all waiting jobs

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';

const [CALLERS, BULK, CONCURRENCY, PAGE, CLEANED] = [4, 100, 100, 50, 10_000];
const [ATTEMPTS_MAX, PAUSE_MS] = [600, 100];

const [port, order, ...numbers] = process.argv.slice(2);
const connection = { host: '127.0.0.1', port: Number(port) };
const queue = new Queue('backlog', { connection });

/** @type {(number: number, bytes: number) => string} */
const textOf = (number, bytes) => `${number} `.repeat(bytes).slice(0, bytes);
/** @type {(number: number) => import('bullmq').JobsOptions} */
const optionsOf = (number) => ({ jobId: `j${number}`, removeOnComplete: true });
/** @type {(job: import('bullmq').Job, bytes: number) => number} */
function checked(job, bytes) {
  const number = Number(job.id?.slice(1));
  assert.equal(job.data, textOf(number, bytes));
  return number;
}

/**
 * A job has its number as its id, so adding it again after a failover does no harm.
 * @type {(first: number, count: number, bytes: number) => Promise<void>}
 */
async function add(first, count, bytes) {
  let next = first;
  const caller = async () => {
    while (next < first + count) {
      const own = Array.from({ length: Math.min(BULK, first + count - next) }, () => next++);
      const jobs = own.map((number) => ({ name: 'mail', data: textOf(number, bytes), opts: optionsOf(number) }));
      for (let attempt = 1; ; attempt++) {
        try {
          await queue.addBulk(jobs);
          break;
        } catch (error) {
          if (attempt === ATTEMPTS_MAX || !/INDOUBT|LOADING|NOREPLICAS/.test(String(error))) throw error;
          await sleep(PAUSE_MS);
        }
      }
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
}

/** @type {(count: number, bytes: number) => Promise<void>} */
async function complete(count, bytes) {
  const hasRun = new Uint8Array(count);
  const run = async (/** @type {import('bullmq').Job} */ job) => void (hasRun[checked(job, bytes)] = 1);
  const worker = new Worker(queue.name, run, { connection, concurrency: CONCURRENCY, autorun: false });
  assert.equal(await queue.getWaitingCount(), count);
  let completed = 0;
  await new Promise((resolve, reject) => {
    worker.on('error', reject).on('failed', (_, error) => reject(error));
    worker.on('completed', () => ++completed === count && resolve(undefined));
    worker.run().catch(reject);
  });
  await worker.close();
  assert.equal(hasRun.indexOf(0), -1, 'a job has not run');
}

/** @type {(count: number, bytes: number) => Promise<void>} */
async function list(count, bytes) {
  for (const start of [0, count >> 1, count - PAGE]) {
    const jobs = await queue.getJobs(['waiting'], start, start + PAGE - 1);
    assert.equal(new Set(jobs.map((job) => checked(job, bytes))).size, PAGE);
  }
}

/** @type {(number: number) => Promise<void>} */
async function remove(number) {
  const [job, before] = [await queue.getJob(`j${number}`), await queue.getWaitingCount()];
  assert(job);
  await job.remove();
  assert.equal(await queue.getWaitingCount(), before - 1);
  await queue.add(job.name, job.data, optionsOf(number));
}

/** @type {(removeAll: () => Promise<unknown>) => () => Promise<void>} */
const emptying = (removeAll) => async () => {
  await removeAll();
  assert.equal(await queue.getWaitingCount(), 0);
  assert.equal(await queue.getJob('j1'), undefined);
};

/** @type {Record<string, (...numbers: number[]) => Promise<void>>} */
const ORDERS = {
  add,
  complete,
  list,
  remove,
  clean: emptying(async () => {
    while ((await queue.clean(0, CLEANED, 'wait')).length > 0);
  }),
  drain: emptying(() => queue.drain()),
  obliterate: emptying(() => queue.obliterate()),
};

await queue.waitUntilReady();
const began = performance.now();
await ORDERS[order](...numbers.map(Number)).catch((error) => {
  // The whole error would include the text of a script.
  console.error(String(error));
  process.exit(1);
});
console.log((performance.now() - began) / 1000);
await queue.close();
