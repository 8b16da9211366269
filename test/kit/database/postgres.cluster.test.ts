/** Connections of `pg` to a server that misbehaves. `kit-postgres.test.ts` uses a real one. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import pg from 'pg';
import { expect, test } from 'vitest';

import type { KvorumError } from '../../../src/errors.ts';
import { postgres } from '../../../src/kit/index.ts';
import type { Database } from '../../../src/kit/index.ts';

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

/** Returns a database whose first commit fails with `error`. `isEnding`: the session ends, too. */
function failingAtCommit(error: Error, isEnding: boolean): Database {
  let commits = 0;
  const query = (text: string): Promise<{ rows: never[]; rowCount: number; command: string }> => {
    if (text === 'commit' && ++commits === 1) return Promise.reject(error);
    if (isEnding && commits > 0) return Promise.reject(new Error('Connection terminated unexpectedly'));
    return Promise.resolve({ rows: [], rowCount: 0, command: 'COMMIT' });
  };
  const emitter = { on: () => undefined, off: () => undefined, listenerCount: () => 1 };
  const connection = { ...emitter, query, release: () => undefined };
  return postgres({ ...emitter, query, connect: (callback) => callback(undefined, connection) });
}

test.each([
  ['40001', 'FEHLER', false, 'repeated'],
  ['40P01', 'ERREUR', false, 'repeated'],
  ['23503', 'FEHLER', false, 'refused'],
  ['23505', 'ОШИБКА', true, 'refused'],
  ['P0001', 'FEHLER', false, 'refused'],
  ['XX000', 'FEHLER', false, 'refused'],
  ['53100', 'PANIK', true, 'unknown'],
  ['57P01', 'FATAL', true, 'unknown'],
  ['08006', 'ERROR', false, 'unknown'],
  ['40003', 'ERROR', false, 'unknown'],
  ['EPIPE', undefined, true, 'unknown'],
])('a commit that fails with %s (%s, end of the session: %s) is %s', async (code, severity, isEnding, expected) => {
  // A trigger may choose any text.
  const failure = Object.assign(new Error('Connection terminated'), { code, severity });
  const database = failingAtCommit(failure, isEnding);
  const outcome = await database
    .transaction(() => Promise.resolve('repeated'))
    .catch((error: unknown) => (error === failure ? 'refused' : (error as KvorumError).outcome));
  expect(outcome).toBe(expected);
  expect(database.isUnavailable(failure)).toBe(false);
});
