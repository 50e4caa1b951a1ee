// Increments a counter and reads it back with the client of an example, and goes on after errors.

import { setTimeout as sleep } from 'node:timers/promises';
import { client } from './example.mjs';

const ROUNDS_MAX = 10_000;
const INTERVAL_MS = 40;
const { KEY } = process.env;

process.on('SIGUSR2', () => client.disconnect(true));
for (let round = 0; round < ROUNDS_MAX; round++) {
  try {
    const written = await client.incr(KEY);
    console.log(`wrote ${written} read ${await client.get(KEY)}`);
  } catch (error) {
    console.error(error);
  }
  await sleep(INTERVAL_MS);
}
process.exit();
