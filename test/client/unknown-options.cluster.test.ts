/** Calls of the client and of an embedded node with options that they do not have. */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, beforeEach, expect, test, vi } from 'vitest';

import { CALLS, DIRECT_CALLS, makeCall, nameOfCall } from '../../src/api/call-table.ts';
import { connect, del, put, range, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { ownCallerOf } from '../support/own-options.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
let client: Client;
let warnings: string[];

/** Options as a program without a type check passes them. */
const untyped = (options: unknown): never => options as never;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
  client = node.client();
});
afterAll(() => node.close());
beforeEach(() => {
  warnings = [];
  vi.spyOn(process, 'emitWarning').mockImplementation((text) => void warnings.push(String(text)));
});

test('a call names an unknown option once, with the known ones, and goes on', async () => {
  for (const each of [client, client.scoped('a/')])
    await each.put('stock', '9', untyped({ ifRevision: 1, prev: true }));
  expect(warnings).toEqual([
    'put() ignores the unknown option ifRevision. Known are: timeout, signal, once, condition, prev, lease, ttl, contentType',
  ]);
  expect((await client.get('stock'))?.value).toBe('9');
});

test.each<[string, string, () => unknown]>([
  ['put() ignores the unknown option ttlMs', 'ttl', () => client.put('a', '', untyped({ ttlMs: 1000 }))],
  ['list() ignores the unknown option prefx', 'prefix', () => client.list(untyped({ prefx: 'a' }))],
  ['entries() ignores the unknown option limits', 'limit', () => client.entries(untyped({ limits: 1 })).next()],
  ['lock() ignores the unknown option waitMs', 'wait', () => client.withLock('a', untyped({ waitMs: 1 }), () => 1)],
  [
    'add() ignores the unknown option timeoutMs',
    'timeout',
    () => client.counter('a').add(1, untyped({ timeoutMs: 1 })),
  ],
  [
    'pick() ignores the unknown option ejection.maxTimeMs',
    'maxTime',
    () => client.services.pick('a', untyped({ ejection: { maxTimeMs: 1 } })).close(),
  ],
  ['txn.put() ignores the unknown option leaseId', 'lease', () => put('a', '', untyped({ leaseId: '1' }))],
  ['txn.del() ignores the unknown option prevKv', 'prev', () => del('a', untyped({ prevKv: true }))],
  [
    'txn.range() ignores the unknown option keysonly',
    'keysOnly',
    () => range(untyped({ prefix: 'a', keysonly: true })),
  ],
  [
    'connect() ignores the unknown option backoff.base',
    'baseMs',
    () => connect(node.url!, untyped({ backoff: { base: 1 } })).close(),
  ],
  [
    'node.client() ignores the unknown option timeoutMs',
    'timeout',
    () => node.client(untyped({ timeoutMs: 1 })).close(),
  ],
  ['node.get() ignores the unknown option timeout', 'timeoutMs', () => node.get('a', untyped({ timeout: '1s' }))],
  ['node.leases.grant() ignores the unknown option ttl', 'ttlMs', () => node.leases.grant(untyped({ ttl: '1s' }))],
])('%s, and offers %s', async (text, right, call) => {
  await call();
  expect(warnings).toEqual([expect.stringContaining(`${text}. Did you mean ${right}?`)]);
});

test('each call of the call table checks the options after its arguments', async () => {
  const calls = CALLS.filter(({ group, method }) => group !== null || method in DIRECT_CALLS);
  const closed = await startNode({ dataDir: `${directory}-closed` });
  await closed.close();
  rmSync(`${directory}-closed`, { recursive: true });
  for (const { group, method, spec } of calls) {
    // The node is closed, so each call fails after the check.
    await Promise.allSettled([makeCall(closed, group, method, [...spec.takes.map(() => 'a'), { odd: 1 }])]);
  }
  const named = warnings.map((text) => text.split('(')[0]);
  expect(named).toEqual(calls.map((call) => `node.${nameOfCall(call)}`));
});

test('undefined, inherited fields, getters and the fields of a value are no options', async () => {
  const throwing = Object.defineProperty({}, 'odd', { enumerable: true, get: () => expect.unreachable() });
  for (const options of [{ odd: undefined }, Object.create({ odd: 1 }), throwing, 'text', { once: false }]) {
    await client.get('a', untyped(options));
  }
  await (await client.lease({ owner: { odd: 1 }, once: { key: 'a' } })).close();
  expect(warnings).toEqual([]);
});

test('the node of a program keeps its fields, and its methods work apart from it', async () => {
  const { get } = node as { get: (key: string) => Promise<unknown> };
  expect(await get('missing')).toMatchObject({ entry: null });
  expect([node.leases === node.leases, node.cluster().name]).toEqual([true, node.name]);
});

test("a warning is laid to Kvorum's own code if that has made the call", () => {
  const message = 'put() ignores the unknown option odd';
  const from = (file: string): string | null => {
    const frames = ['src/base/warning.ts', file].map(
      (each) => `    at f (${new URL(`../../${each}`, import.meta.url).href}:1:1)`,
    );
    return ownCallerOf({ name: 'KvorumWarning', message, stack: [message, ...frames].join('\n') });
  };
  expect([from('src/kit/service.ts'), from('test/a.test.ts')]).toEqual([expect.stringContaining('service.ts'), null]);
});

// Last, since it uses up the warnings of this process.
test('data in the place of options gives at most a hundred warnings', () => {
  del('a', untyped(Object.fromEntries(Array.from({ length: 500 }, (_, at) => [`field${at}`, at]))));
  expect(warnings.length).toBeGreaterThan(0);
  expect(warnings.length).toBeLessThanOrEqual(100);
});
