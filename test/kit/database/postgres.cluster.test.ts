/** Connections of `pg` to a server that misbehaves. `kit-postgres.test.ts` uses a real one. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import pg from 'pg';
import { expect, test } from 'vitest';

import { postgres } from '../../../src/kit/index.ts';

function message(type: string, body: Buffer): Buffer {
  const length = Buffer.alloc(4);
  length.writeInt32BE(body.length + 4);
  return Buffer.concat([Buffer.from(type), length, body]);
}

test('a connection that ends as soon as it is open fails the transaction, not the process', async () => {
  const accepted = message('R', Buffer.alloc(4));
  const ready = message('Z', Buffer.from('I'));
  const shutdown = message('E', Buffer.from('SFATAL\0C57P01\0Mterminating connection\0\0'));
  const server = createServer((socket) => {
    socket.on('error', () => undefined);
    socket.once('data', () => socket.end(Buffer.concat([accepted, ready, shutdown])));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const pool = new pg.Pool({ host: '127.0.0.1', port, user: 'kvorum', database: 'kvorum' });
  try {
    const database = postgres(pool);
    const error: unknown = await database.transaction(() => undefined as never).catch((caught: unknown) => caught);
    expect(database.isUnavailable(error), String(error)).toBe(true);
  } finally {
    await pool.end();
    server.close();
  }
});

test('an error that the function of a transaction throws is no outage of the database', async () => {
  const result = { rows: [], rowCount: 0, command: 'COMMIT' };
  const lost = Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' });
  const answer = (text: string): Promise<typeof result> =>
    text === 'select lost' ? Promise.reject(lost) : Promise.resolve(result);
  const emitter = { on: () => undefined, off: () => undefined, listenerCount: () => 1 };
  const connection = { ...emitter, query: answer, release: () => undefined };
  const database = postgres({ ...emitter, query: answer, connect: (callback) => callback(undefined, connection) });

  const hook = Object.assign(new Error('getaddrinfo ENOTFOUND hooks.example'), { code: 'ENOTFOUND' });
  await expect(database.transaction(() => Promise.reject(hook))).rejects.toBe(hook);
  expect(database.isUnavailable(hook)).toBe(false);
  await expect(database.transaction((sql) => sql.query('select lost'))).rejects.toBe(lost);
  expect(database.isUnavailable(lost)).toBe(true);
});
