// Appends numbers to a list with the client of an example, and goes on after errors.

import { setTimeout as sleep } from 'node:timers/promises';
import { client } from './example.mjs';

const NUMBERS_MAX = 10_000;
const INTERVAL_MS = 40;
const append = (client.rpush ?? client.rPush).bind(client);

for (let number = 0; number < NUMBERS_MAX; number++) {
  await append(process.env.KEY, String(number)).then(() => console.log(`acknowledged ${number}`), console.error);
  await sleep(INTERVAL_MS);
}
process.exit();
