// BullMQ with its producer, its worker and the listener for its events each at another node.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import { PORTS, check } from './checks.mjs';

const [PRODUCER, WORKER, LISTENER] = PORTS.map((port) => ({ connection: { host: '127.0.0.1', port } }));

/** @typedef {import('bullmq').Job} Job */
/** @typedef {{ queue: Queue, worker: Worker, result: (job: Job) => Promise<unknown> }} Stage */

/**
 * One check, with a queue of its own. The worker starts when the body runs it.
 * @type {(name: string, work: (job: Job) => Promise<unknown>, body: (stage: Stage) => Promise<void>) => Promise<void>}
 */
async function scenario(name, work, body) {
  const id = name.replaceAll(' ', '-');
  await check(`BullMQ ${name}`, async () => {
    const queue = new Queue(id, PRODUCER);
    const worker = new Worker(id, work, { ...WORKER, autorun: false });
    const events = new QueueEvents(id, { ...LISTENER, lastEventId: '0' });
    await Promise.all([queue, worker, events].map((part) => part.waitUntilReady()));
    await body({ queue, worker, result: (job) => job.waitUntilFinished(events) });
    await Promise.all([queue, worker, events].map((part) => part.close()));
  });
}

/** @type {number[]} */
const taken = [];
await scenario('takes jobs by priority', async (job) => taken.push(job.priority), async ({ queue, worker, result }) => {
  const jobs = await queue.addBulk([7, 2, 9, 4].map((priority) => ({ name: 'job', data: {}, opts: { priority } })));
  worker.run();
  await Promise.all(jobs.map(result));
  assert.deepEqual(taken, [2, 4, 7, 9]);
  assert.deepEqual(await queue.getJobCounts('prioritized', 'completed'), { prioritized: 0, completed: 4 });
});

await scenario('wakes an idle worker for a delayed job', async () => Date.now(), async ({ queue, worker, result }) => {
  worker.run();
  await once(worker, 'drained');
  const job = await queue.add('job', {}, { delay: 300 });
  assert.ok(Number(await result(job)) >= job.timestamp + 300);
});

/** @param {Job} job */
async function thirdTime(job) {
  if (job.attemptsStarted < 3) throw new Error(`attempt ${job.attemptsStarted}`);
  return 'done';
}
await scenario('retries and gives up', thirdTime, async ({ queue, worker, result }) => {
  worker.run();
  assert.equal(await result(await queue.add('job', {}, { attempts: 3 })), 'done');
  await assert.rejects(result(await queue.add('job', {}, { attempts: 2 })), /attempt 2/);
});

/** @param {Job} job */
async function letters(job) {
  return job.name + Object.values(await job.getChildrenValues()).sort().join('');
}
await scenario('runs children before their parent', letters, async ({ queue, worker, result }) => {
  worker.run();
  const flows = new FlowProducer(PRODUCER);
  const part = (/** @type {string} */ name) => ({ name, queueName: queue.name });
  const flow = await flows.add({ ...part('a'), children: [{ ...part('b'), children: [part('c')] }, part('d')] });
  assert.equal(await result(flow.job), 'abcd');
  await flows.close();
});

await scenario('finds a worker at another node', async () => {}, async ({ queue, worker }) => {
  worker.run();
  await once(worker, 'drained');
  assert.equal(await queue.getWorkersCount(), 1);
});

// A check that failed has left its connections open.
process.exit();
