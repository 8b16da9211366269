/**
 * Imports a copy of the client, removes that copy, and then uses each feature for the first time:
 * `node without-files.ts COPY HTTP_ENDPOINT STREAM_ENDPOINT SECRET`. Prints the failures as JSON.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { registerHooks } from 'node:module';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { pathToFileURL } from 'node:url';

import type * as Kvorum from '../../src/client/index.ts';
import { MemoryTracer } from '../support/memory-tracer.ts';

const [, , copy = '', http = '', stream = '', secret = ''] = process.argv;
const { checkFence, claimFence, connect, connectCells, FENCE_SQL, withFence } = (await import(
  pathToFileURL(join(copy, 'src/client/index.ts')).href
)) as typeof Kvorum;

/** A proxy that refuses every request as too large. */
const proxy = createServer((_, response) => response.writeHead(413).end()).listen(0, '127.0.0.1');
await once(proxy, 'listening');
const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;

// Only `kvorum://` loads files, at its first use.
await connect(stream, { secret }).get('first');
rmSync(copy, { recursive: true });
// The dependencies are those of the checkout, which stay.
registerHooks({ load: (url, context, next) => (url.startsWith('file:') ? assert.fail(url) : next(url, context)) });

const client = connect(http);
const holder = { name: 'orders/7', token: 33 };
const rows = async (): Promise<unknown[]> => [{ token: 33 }];

const FEATURES: Readonly<Record<string, () => Promise<unknown>>> = {
  keys: () => client.put('a', '1', { ttl: '1m' }),
  'a range': () => client.deleteRange({ prefix: 'none/' }),
  update: () => client.update('a', () => '2'),
  transact: () => client.transact(async (tx) => tx.put('b', '1')),
  watch: () => client.watch({ prefix: 'a' }).ready(),
  lock: () => client.withLock('a', () => assert.rejects(client.lock('a'), { code: 'ERR_LOCK_HELD' })),
  election: () => client.withElection('leader', () => undefined),
  barrier: () => client.barrier('gate', 1).enter(),
  leases: () => client.leases(),
  members: () => client.members.list(),
  scope: () => client.scoped('shop/').put('a', '1'),
  services: async () => {
    await client.services.register('web', { address, check: { tcp: address } });
    await client.services.pick('web').ready();
  },
  shards: async () => {
    const instance = await client.shards('carts').join({ address, shards: 16 });
    await client.shards('carts').route('7', () => instance.entities({ prefix: 'carts/' }).update('7', () => 1));
  },
  batches: async () => {
    const batching = connect(http, { batch: true });
    for (const round of '12') await Promise.all(['x', 'y', 'z'].map((key) => batching.put(key, round)));
  },
  tracing: () => connect(http, { tracer: new MemoryTracer() }).get('a'),
  discovery: () => connect(http, { discover: true }).members.list(),
  'a second client for kvorum://': () => connect(stream, { secret }).withLock('b', () => undefined),
  'an error of a proxy': () => assert.rejects(connect(`http://${address}`).put('a', '1'), { code: 'ERR_TOO_LARGE' }),
  'a cluster that is no cell': () => assert.rejects(connectCells([[http]]), { code: 'ERR_CONFIG' }),
  'a claim': () => claimFence({ query: rows }, holder),
  'a check through an ORM': () => checkFence({ $queryRawUnsafe: rows }, holder),
  withFence: () => {
    const db = new DatabaseSync(':memory:');
    db.exec(FENCE_SQL.table);
    return withFence(db, holder, () => undefined);
  },
};

const failures: Record<string, string> = {};
for (const [name, use] of Object.entries(FEATURES)) await use().catch((error) => (failures[name] = String(error)));
process.stdout.write(JSON.stringify(failures), () => process.exit());
