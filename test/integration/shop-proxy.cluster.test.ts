/** Proxy of the example shop, which cuts off single nodes. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { AddressInfo, Socket } from 'node:net';

import { expect, onTestFinished, test } from 'vitest';

import { Proxy } from '../../examples/shop/proxy.ts';
import { needs } from '../support/needs.ts';

async function start(): Promise<{ readonly proxy: Proxy; readonly open: () => Socket }> {
  const server = createServer((socket) => socket.on('error', () => undefined).write('hello'));
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const proxy = new Proxy(`127.0.0.1:${(server.address() as AddressInfo).port}`);
  const [, port] = (await proxy.listen()).split(':');
  onTestFinished(() => {
    proxy.close();
    server.close();
  });
  return { proxy, open: () => connect(Number(port), '127.0.0.1').on('error', () => undefined) };
}

/** Resolves with the first text, or with null if the connection ends without one. */
function answer(socket: Socket): Promise<string | null> {
  return new Promise((resolve) => {
    socket.once('data', (text) => resolve(String(text)));
    socket.once('close', () => resolve(null));
  });
}

test('a process that is cut off loses its connections, and gets no new one', needs('linux'), async () => {
  const { proxy, open } = await start();
  const socket = open();
  expect(await answer(socket)).toBe('hello');
  const closed = once(socket, 'close');
  const link = proxy.linkFrom(() => process.pid);
  link.cut();
  await closed;
  expect(await answer(open())).toBeNull();
  link.heal();
  const next = open();
  expect(await answer(next)).toBe('hello');
  next.destroy();
});

test('other processes keep their connections', needs('linux'), async () => {
  const { proxy, open } = await start();
  const socket = open();
  expect(await answer(socket)).toBe('hello');
  proxy.linkFrom(() => process.ppid).cut();
  const next = open();
  expect(await answer(next)).toBe('hello');
  expect(socket.destroyed).toBe(false);
  socket.destroy();
  next.destroy();
});
