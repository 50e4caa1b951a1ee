// The application of a round: it adds BullMQ jobs until its input ends, and then reports what became of each one that
// was acknowledged. Every other job has a worker at once. The rest get theirs at the end, like a backlog.

import { once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';
import { AbstractConnector, Redis } from 'ioredis';

/**
 * @typedef {object} Setup
 * @property {number[]} ports of the Sentinels, or of the nodes with the one that will fail first
 * @property {boolean} sentinel
 * @property {boolean} guarded whether the client itself looks out for a failover
 * @property {boolean} wait whether a job is acknowledged only when WAIT has confirmed it
 * @property {number} rate jobs per second
 */
/** @typedef {{ queue: Queue, id: string, at: number }} Entry */

/** @type {Setup} */
const SETUP = JSON.parse(process.argv[2]);
const HOST = '127.0.0.1';
const CALLERS = 8;
const RECONNECT_MS = 50;
const SILENCE_MS = 1000;
const WAIT_MS = 500;
const LAST_REPLY_MS = 5000;
// A job whose worker has lost it returns to its queue within seconds, not after BullMQ's usual minute.
const WORKER = { concurrency: 8, lockDuration: 4000, stalledInterval: 2000, maxStalledCount: 10 };
const STUCK_AFTER_MS = 20_000;

/** How often each job ran. @type {Map<string, number>} */
const runs = new Map();
/** How often each error came. @type {Record<string, number>} */
const errors = {};

/** @param {unknown} error */
function note(error) {
  const text = String(error).replace(/ (script:|127\.).*/s, '');
  errors[text] = (errors[text] ?? 0) + 1;
}

/** Connects to the next node each time, as a load balancer would. @param {number} firstNode */
function roundRobin(firstNode) {
  return class extends AbstractConnector {
    turn = firstNode;

    constructor() {
      super(RECONNECT_MS);
    }

    async connect() {
      this.connecting = true;
      this.stream = connect(SETUP.ports[this.turn++ % SETUP.ports.length], HOST);
      return this.stream;
    }
  };
}

/** @param {number} firstNode */
function connection(firstNode) {
  const common = { retryStrategy: () => RECONNECT_MS, disconnectTimeout: RECONNECT_MS, maxRetriesPerRequest: null };
  if (!SETUP.sentinel) {
    return { ...common, host: HOST, port: SETUP.ports[firstNode], Connector: roundRobin(firstNode) };
  }
  const sentinels = SETUP.ports.map((port) => ({ host: HOST, port }));
  return { ...common, sentinels, name: 'jobs', failoverDetector: SETUP.guarded };
}

/** @param {Queue} queue */
function startWorker(queue) {
  /** @param {import('bullmq').Job} job */
  const run = async ({ id = '' }) => void runs.set(id, (runs.get(id) ?? 0) + 1);
  const link = new Redis(connection(1)).on('error', note);
  new Worker(queue.name, run, { ...WORKER, connection: link }).on('error', note);
}

/** Adds jobs until the input ends. @type {(producer: Redis, queues: Queue[]) => Promise<Entry[]>} */
async function produce(producer, queues) {
  /** @type {Entry[]} */
  const ledger = [];
  let [open, next, breaks] = [true, 0, 0];
  producer.on('close', () => breaks++);
  /** @type {(queue: Queue, id: string) => Promise<void>} */
  const add = async (queue, id) => {
    const breaksBefore = breaks;
    await queue.add('job', { id }, { jobId: id });
    // WAIT speaks only of the writes of its own connection.
    if (SETUP.wait && ((await producer.wait(1, WAIT_MS)) < 1 || breaks !== breaksBefore)) {
      throw new Error('WAIT did not confirm the job');
    }
    if (ledger.push({ queue, id, at: Date.now() }) === 1) console.log('started');
  };
  /** @param {number} index */
  const caller = async (index) => {
    await sleep((index * 1000) / SETUP.rate);
    while (open) {
      const number = next++;
      const added = add(queues[number % queues.length], `job-${number}`).catch(note);
      await Promise.all([added, sleep((CALLERS * 1000) / SETUP.rate)]);
    }
  };
  const callers = Promise.all([...Array(CALLERS).keys()].map(caller));
  await once(process.stdin.resume(), 'end');
  open = false;
  await Promise.race([callers, sleep(LAST_REPLY_MS)]);
  return [...ledger];
}

/**
 * Waits for the jobs that the servers have, and returns the others.
 * @type {(ledger: Entry[]) => Promise<Entry[]>}
 */
async function drain(ledger) {
  const reader = new Redis(connection(1)).on('error', note);
  const stored = await Promise.all(ledger.map(({ queue, id }) => reader.exists(queue.toKey(id))));
  let [seen, since] = [runs.size, Date.now()];
  while (ledger.some(({ id }, index) => stored[index] && !runs.has(id)) && Date.now() < since + STUCK_AFTER_MS) {
    await sleep(100);
    if (runs.size > seen) [seen, since] = [runs.size, Date.now()];
  }
  return ledger.filter((_, index) => !stored[index]);
}

// BullMQ lets some errors of a broken connection escape.
process.on('unhandledRejection', note);
const socketTimeout = SETUP.guarded ? SILENCE_MS : undefined;
const producer = new Redis({ ...connection(0), socketTimeout }).on('error', note);
const [live, backlog] = ['live', 'backlog'].map((name) => new Queue(name, { connection: producer }).on('error', note));
startWorker(live);
const ledger = await produce(producer, [live, backlog]);
startWorker(backlog);
const gone = new Set(await drain(ledger));
const jobs = ledger.map((entry) => ({ at: entry.at / 1000, runs: runs.get(entry.id) ?? 0, stored: !gone.has(entry) }));
process.stdout.write(`${JSON.stringify({ jobs, errors })}\n`, () => process.exit(0));
