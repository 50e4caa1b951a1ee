// The BullMQ side of `jobs`. Each line of input is an order, and gets a line with a count of jobs and seconds:
//   add PORT SECONDS      adds jobs one by one, from many callers, for so long
//   complete PORT COUNT   lets a worker complete so many
// One process takes all orders, so that its code is compiled before anything is measured.

import { createInterface } from 'node:readline';
import { Queue, Worker } from 'bullmq';

const CONCURRENCY = 50;
const DATA = { to: 'ann@example.com', subject: 'Your order', order: 123456, text: 'x'.repeat(64) };

/** @typedef {{ host: string, port: number }} Address */
/** @typedef {[count: number, milliseconds: number]} Done */

/** @type {(connection: Address, seconds: number) => Promise<Done>} */
async function add(connection, seconds) {
  const queue = new Queue('bench', { connection });
  await queue.waitUntilReady();
  const began = performance.now();
  let count = 0;
  const caller = async () => {
    for (; performance.now() < began + seconds * 1000; count++) {
      await queue.add('mail', DATA, { removeOnComplete: true });
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, caller));
  const took = performance.now() - began;
  await queue.close();
  return [count, took];
}

/** @type {(connection: Address, count: number) => Promise<Done>} */
async function complete(connection, count) {
  const worker = new Worker('bench', async () => 'sent', { connection, concurrency: CONCURRENCY, autorun: false });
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
  return [count, took];
}

for await (const line of createInterface({ input: process.stdin })) {
  const [order, port, amount] = line.split(' ');
  const run = order === 'add' ? add : complete;
  const [count, milliseconds] = await run({ host: '127.0.0.1', port: Number(port) }, Number(amount));
  console.log(`${count} ${milliseconds / 1000}`);
}
