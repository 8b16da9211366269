/** An argument of another type is converted, or fails only its call, alike on each transport. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { connect, put, type Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const SECRET = 'an example secret of 32 letters.';
const directory = suiteDirectory();
let node: EmbeddedNode;
let clients: readonly Client[];

beforeAll(async () => {
  node = await startNode({ dataDir: directory, secret: SECRET, http: { port: 0 } });
  clients = [connect(node.url!), connect(`kvorum://${node.address}`, { secret: SECRET }), node.client()];
});

afterAll(async () => {
  await Promise.all(clients.map((client) => client.close()));
  await node.close();
});

const cycle: Record<string, unknown> = {};
cycle['self'] = cycle;
const VALUES = [
  new Date(0),
  { a: 1 },
  [1],
  new Map([[1, 2]]),
  /a/u,
  cycle,
  Symbol('a'),
  () => 1,
  Number.NaN,
  5n,
  7,
  '1',
  true,
];

type Call = (client: Client, wrong: never) => Promise<unknown>;

/** Each call with the type of its argument. It gets the values of all other types. */
const CALLS: readonly (readonly [string, string, Call])[] = [
  ['key', 'string', (client, key) => client.get(key)],
  ['revision', 'number', (client, revision) => client.get('a', { revision })],
  ['consistency', 'string', (client, consistency) => client.get('a', { consistency })],
  ['value', 'string', (client, value) => client.put('a', value)],
  ['prev', 'boolean', (client, prev) => client.put('a', '1', { prev })],
  ['contentType', 'string', (client, contentType) => client.put('a', '1', { contentType })],
  ['once', 'string', (client, key) => client.put('a', '1', { once: { key } })],
  ['prefix', 'string', (client, prefix) => client.list({ prefix })],
  ['limit', 'number', (client, limit) => client.list({ limit })],
  ['cursor', 'string', (client, cursor) => client.list({ prefix: '', cursor })],
  ['key of a watch', 'string', async (client, key) => client.watch({ key }).ready()],
  ['prev of a watch', 'boolean', async (client, prev) => client.watch({ prev }).ready()],
  ['filter', 'string', async (client, filter) => client.watch({ filter }).ready()],
  ['lease in a transaction', 'string', (client, lease) => client.txn({ then: [put('a', '1', { lease })] })],
  ['id of a lease', 'string', (client, id) => client.leaseInfo(id)],
  ['mode', 'string', (client, mode) => client.lock('a', { mode })],
  ['permits', 'number', (client, permits) => client.semaphore('b', permits)],
  ['prefix of locks', 'string', (client, prefix) => client.locks.list({ prefix })],
  ['value of a leader', 'string', (client, value) => client.election('c').campaign({ value })],
  ['name', 'string', (client, name) => client.counter(name).get()],
  ['delta', 'number', (client, delta) => client.counter('a').add(delta)],
  ['revision to compact', 'number', (client, revision) => client.compact(revision)],
  ['number of shards', 'number', (client, shards) => client.shards('a').create({ shards })],
];

const SCALARS = [5n, 7, true];
/** Values that have one clear meaning for a call. */
const CONVERTED: Readonly<Record<string, readonly unknown[]>> = {
  revision: [5n, '1'],
  limit: [5n, '1'],
  prev: ['1'],
  'prev of a watch': ['1'],
  contentType: SCALARS,
  once: [5n, 7],
  name: SCALARS,
  'prefix of locks': SCALARS,
  'value of a leader': [...SCALARS, VALUES[0]],
  'lease in a transaction': [5n, 7],
  'id of a lease': [5n, 7],
};

const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => 'no error',
    (error: unknown) => (KvorumError.is(error) ? `${error.code} ${error.outcome}` : error),
  );

test.each(CALLS)('%s', async (name, type, call) => {
  for (const wrong of VALUES.filter((value) => typeof value !== type && CONVERTED[name]?.includes(value) !== true)) {
    const [first, ...others] = await Promise.all(clients.map((client) => codeOf(call(client, wrong as never))));
    expect([wrong, first]).toEqual([wrong, expect.stringMatching(/^ERR_(?:INVALID_ARGUMENT|BAD_KEY) none$/u)]);
    expect([wrong, ...others]).toEqual([wrong, first, first]);
  }
  expect(await (await fetch(`${node.url}/metrics`)).text()).toMatch(/^kvorum_peer_malformed_total 0$/mu);
});

test('an option that is null counts as absent', async () => {
  const options = { revision: null, consistency: null, limit: null, cursor: null, start: null } as never;
  for (const client of clients) expect(await client.list(options)).toMatchObject({ entries: [] });
});

test('text that no header can carry fails at once, and is no outage', async () => {
  expect(await codeOf(clients[0]!.put('a', '1', { once: { key: '5 €' } }))).toBe('ERR_INVALID_ARGUMENT none');
  expect(await codeOf(clients[0]!.put('a', '1', { contentType: 'a\nb' }))).toBe('ERR_INVALID_ARGUMENT none');
});

const loose = (value: unknown): never => value as never;

test.each([42, 43n, 1.5, { toString: () => '65a1' }, Buffer.from('id')])(
  '%s as a name means its text',
  async (value) => {
    const [name, text] = [loose(value), String(value)];
    for (const [at, client] of clients.entries()) {
      for (const each of [client, client.scoped('s/')]) {
        await each.withLock([name, 'other'], () =>
          expect(each.lock(text)).rejects.toHaveProperty('code', 'ERR_LOCK_HELD'),
        );
        expect(await each.withLock(name, () => each.locks.get(name))).toMatchObject({ name: text, holders: [{}] });
      }
      const leader = await client.withElection(name, { value: name }, () => client.election(text).leader());
      expect([leader.value, client.barrier(name, 1).name]).toEqual([text, text]);
      await client.semaphore(name, 2);
      expect(await client.locks.list({ prefix: name })).toMatchObject([{ name: text }]);
      expect(await client.locks.break(name)).toBe(1);
      expect(await client.counter(name).add(1, { once: { key: name } })).toBe(1);
      expect(await client.counter(text).add(1)).toBe(at + 2);
    }
  },
);

test('a value that names nothing, or that many others share, is no name', async () => {
  for (const name of [undefined, null, Number.NaN, {}, Object.create(null), Buffer.from([0xff]), Promise.resolve(1)]) {
    for (const client of clients) expect(await codeOf(client.lock(loose(name)))).toBe('ERR_INVALID_ARGUMENT none');
  }
});

test('numbers, flags and ids in another type mean the same', async () => {
  for (const client of clients) {
    const { id } = await client.lease();
    const { revision } = await client.put('l/1', 'old');
    await client.put('l/2', '', { lease: loose(BigInt(id)) });
    expect(await client.put('l/1', 'new', { prev: loose('true') })).toMatchObject({ prev: { value: 'old' } });
    expect(await client.put('l/1', 'new', { prev: loose('false') })).not.toHaveProperty('prev');
    const options = Object.freeze({ revision: String(revision) });
    expect(await client.get('l/1', loose(options))).toMatchObject({ value: 'old' });
    expect(await client.list({ prefix: 'l/', limit: loose('1') })).toMatchObject({ count: 2, entries: [{}] });
    await client.revoke(loose(Number(id)));
    expect(await client.get('l/2')).toBeNull();
  }
});
