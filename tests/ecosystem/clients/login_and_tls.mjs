// node-redis and ioredis with a user, a password and TLS. `run` has made the user ann, who may use keys named ann:...

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import * as ioredis from 'ioredis';
import { createClient } from 'redis';
import { PORTS, check } from './checks.mjs';

const Redis = ioredis.Redis ?? ioredis.default;
const ca = readFileSync(process.env.QUORATE_CA);
const login = { username: 'ann', password: 'p@ss:w/rd' };

async function nodeRedis(port, options, work) {
  const client = createClient({
    socket: { port, host: 'localhost', tls: true, ca, reconnectStrategy: false }, ...login, ...options,
  });
  client.on('error', () => {});
  try {
    await client.connect();
    return await work(client);
  } finally {
    if (client.isOpen) client.destroy();
  }
}

async function ioRedis(port, options, work) {
  const client = new Redis({
    port, host: 'localhost', tls: { ca }, maxRetriesPerRequest: 0, retryStrategy: null, ...login, ...options,
  });
  client.on('error', () => {});
  try {
    return await work(client);
  } finally {
    client.disconnect();
  }
}

for (const [name, connect] of [['node-redis', nodeRedis], ['ioredis', ioRedis]]) {
  await check(`${name} with user, password and TLS at each node`, async () => {
    for (const port of PORTS) {
      await connect(port, {}, async (c) => {
        assert.equal(await c.set('ann:js', String(port)), 'OK');
        assert.equal(await c.get('ann:js'), String(port));
        const sets = Array.from({ length: 500 }, (_, n) => c.set(`ann:${n}`, 'x'.repeat(n)));
        assert.ok((await Promise.all(sets)).every((answer) => answer === 'OK'));
        const answers = await c.multi().set('ann:{js}n', '1').incr('ann:{js}n').exec();
        assert.equal([answers[1]].flat().at(-1), 2);
      });
    }
  });
  await check(`${name} is refused what ann may not do`, async () => {
    await assert.rejects(connect(PORTS[0], {}, (c) => c.get('other')), /NOPERM/);
    await assert.rejects(connect(PORTS[0], { password: 'wrong' }, (c) => c.ping()), /WRONGPASS|NOAUTH/);
  });
}
