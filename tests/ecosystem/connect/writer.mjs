// Appends numbers to a list, or to LISTS of them in turn, with the client of an example, and goes on after errors.

import { setTimeout as sleep } from 'node:timers/promises';
import { client } from './example.mjs';

const NUMBERS_MAX = 10_000;
const INTERVAL_MS = 40;
const { KEY, LISTS } = process.env;
const append = (client.rpush ?? client.rPush).bind(client);

for (let number = 0; number < NUMBERS_MAX; number++) {
  const key = LISTS ? `${KEY}:${number % LISTS}` : KEY;
  await append(key, String(number)).then(() => console.log(`acknowledged ${number}`), console.error);
  await sleep(INTERVAL_MS);
}
process.exit();
