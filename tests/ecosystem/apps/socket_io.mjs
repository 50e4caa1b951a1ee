// Socket.IO with a web server at each node, joined by its adapter for Redis, and a browser at each web server.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createAdapter } from '@socket.io/redis-adapter';
import { Redis } from 'ioredis';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';
import { PORTS, check } from './checks.mjs';

/** @param {number} port */
async function site(port) {
  const [publisher, subscriber] = [new Redis(port, '127.0.0.1'), new Redis(port, '127.0.0.1')];
  const web = createServer().listen(0, '127.0.0.1');
  const server = new Server(web, { adapter: createAdapter(publisher, subscriber) });
  // The reply to PING comes behind those to the adapter's subscriptions.
  await Promise.all([once(web, 'listening'), subscriber.ping()]);
  const address = /** @type {import('node:net').AddressInfo} */ (web.address());
  const browser = io(`http://127.0.0.1:${address.port}`, { transports: ['websocket'] });
  await new Promise((resolve) => browser.on('connect', () => resolve(undefined)));
  return { server, browser };
}

const sites = await Promise.all(PORTS.map(site));

await check('Socket.IO broadcasts in order', async () => {
  const sent = [...Array(100).keys()];
  const heard = sites.map(({ browser }) => new Promise((resolve) => {
    /** @type {number[]} */
    const numbers = [];
    browser.on('number', (number) => numbers.push(number)).on('end', () => resolve(numbers));
  }));
  sent.forEach((number) => sites[0].server.emit('number', number));
  sites[0].server.emit('end');
  assert.deepEqual(await Promise.all(heard), sites.map(() => sent));
});

await check('Socket.IO lists the sockets of all servers', async () => {
  const found = await sites[1].server.fetchSockets();
  assert.deepEqual(found.map(({ id }) => id).sort(), sites.map(({ browser }) => browser.id).sort());
});

await check('Socket.IO collects answers from all servers', async () => {
  sites.forEach(({ browser }, index) => browser.on('who', (answer) => answer(index)));
  assert.deepEqual((await sites[2].server.timeout(10_000).emitWithAck('who')).sort(), [0, 1, 2]);
});

process.exit();
