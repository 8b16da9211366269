/** A call of the client or of an embedded node that cannot keep its protection is refused. */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { CALLS, DIRECT_CALLS, makeCall, nameOfCall } from '../../src/api/call-table.ts';
import { connect, del, delRange, put, range, type Client } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import * as fc from '../support/property.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();
const REFUSAL = { code: 'ERR_INVALID_ARGUMENT', outcome: 'none' };
let node: EmbeddedNode;
let client: Client;

/** Options as a program without a type check passes them. */
const untyped = (options: unknown): never => options as never;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
  client = node.client();
});
afterAll(() => node.close());

describe('an unknown option', () => {
  test('rejects its call, which names the known options', async () => {
    for (const each of [client, client.scoped('a/')]) {
      await expect(each.put('stock', '9', untyped({ ifRevision: 1, prev: true }))).rejects.toMatchObject({
        ...REFUSAL,
        message:
          'ifRevision is unknown to put(). Known are: timeout, signal, once, condition, prev, lease, ttl, contentType',
        details: { option: 'ifRevision' },
      });
      expect(await each.get('stock')).toBeNull();
    }
  });

  test.each<[string, string, () => Promise<unknown>]>([
    ['ttlMs is unknown to put()', 'ttl', () => client.put('a', '', untyped({ ttlMs: 1000 }))],
    ['prefx is unknown to list()', 'prefix', () => client.list(untyped({ prefx: 'a' }))],
    ['waitMs is unknown to lock()', 'wait', () => client.withLock('a', untyped({ waitMs: 1 }), () => 1)],
    ['timeoutMs is unknown to add()', 'timeout', () => client.counter('a').add(1, untyped({ timeoutMs: 1 }))],
    ['timeoutMs is unknown to cluster()', 'timeout', () => client.cluster(untyped({ timeoutMs: 1 }))],
    ['timeout is unknown to node.get()', 'timeoutMs', () => node.get('a', untyped({ timeout: '1s' }))],
    ['ttl is unknown to node.leases.grant()', 'ttlMs', () => node.leases.grant(untyped({ ttl: '1s' }))],
  ])('%s, which rejects and offers %s', async (text, right, call) => {
    await expect(call()).rejects.toThrow(`${text}. Did you mean ${right}?`);
  });

  test.each<[string, string, () => unknown]>([
    ['limits is unknown to entries()', 'limit', () => client.entries(untyped({ limits: 1 }))],
    ['prefx is unknown to watch()', 'prefix', () => client.watch(untyped({ prefx: 'a' }))],
    [
      'ejection.maxTimeMs is unknown to pick()',
      'maxTime',
      () => client.services.pick('a', untyped({ ejection: { maxTimeMs: 1 } })),
    ],
    ['leaseId is unknown to txn.put()', 'lease', () => put('a', '', untyped({ leaseId: '1' }))],
    ['prevKv is unknown to txn.del()', 'prev', () => del('a', untyped({ prevKv: true }))],
    ['keysonly is unknown to txn.range()', 'keysOnly', () => range(untyped({ prefix: 'a', keysonly: true }))],
    ['backoff.base is unknown to connect()', 'baseMs', () => connect(node.url!, untyped({ backoff: { base: 1 } }))],
    ['timeoutMs is unknown to node.client()', 'timeout', () => node.client(untyped({ timeoutMs: 1 }))],
  ])('%s, which throws and offers %s', (text, right, call) => {
    expect(call).toThrow(`${text}. Did you mean ${right}?`);
  });

  test('is refused by each call of the call table', async () => {
    const calls = CALLS.filter(({ group, method }) => group !== null || method in DIRECT_CALLS);
    const closed = await startNode({ dataDir: `${directory}-closed` });
    await closed.close();
    rmSync(`${directory}-closed`, { recursive: true });
    for (const call of calls) {
      const args = [...call.spec.takes.map(() => 'a'), { odd: 1 }];
      const message = `odd is unknown to node.${nameOfCall(call)}()`;
      await expect(makeCall(closed, call.group, call.method, args)).rejects.toThrow(message);
    }
  });

  test('undefined, inherited fields, getters and the fields of a value are no options', async () => {
    const throwing = Object.defineProperty({}, 'odd', { enumerable: true, get: () => expect.unreachable() });
    for (const options of [{ odd: undefined }, Object.create({ odd: 1 }), throwing, { once: false }]) {
      expect(await client.get('missing', untyped(options))).toBeNull();
    }
    await (await client.lease({ owner: { odd: 1 }, once: { key: 'a' } })).close();
  });
});

test('the node of a program keeps its fields, and its methods work apart from it', async () => {
  const { get } = node as { get: (key: string) => Promise<unknown> };
  expect(await get('missing')).toMatchObject({ entry: null });
  expect([node.leases === node.leases, node.cluster().name]).toEqual([true, node.name]);
});

describe.for(['embedded client', 'HTTP client', 'scope', 'node'])('%s', (kind) => {
  /** A node has the same calls for keys, with other types. */
  function open(): Client {
    if (kind === 'node') return node as unknown as Client;
    if (kind !== 'HTTP client') return kind === 'scope' ? client.scoped('shop/') : client;
    const remote = connect(node.url!);
    onTestFinished(() => remote.close());
    return remote;
  }
  const revision = async (): Promise<number> => (await client.list()).revision;

  test('a protection of any form holds, or its write is refused', async () => {
    const caller = open();
    const loose = fc.oneof(
      fc.constantFrom(undefined, null, true, 0, Number.NaN, '', 'k'.repeat(256), 'absent', 'request-1', {}, []),
      fc.record({ key: fc.constantFrom(undefined, null, false, '', 42, 'request-2') }),
    );
    const names = fc.constantFrom('condition', 'conditon', 'ifAbsent', 'once', 'Once', 'idempotencyKey');
    let count = 0;
    const property = fc.asyncProperty(names, loose, async (name, given) => {
      fc.pre(given !== undefined || name === 'condition');
      const key = `${kind}/${count++}`;
      // Each case has its own idempotency key.
      const value: unknown = JSON.parse(JSON.stringify([given]).replace('request-', key).replace('42', `${count}`))[0];
      const options = untyped({ [name]: given === undefined || Number.isNaN(given) ? given : value });
      const isOfOnce = !/^(?:cond|if)/u.test(name);
      if (!isOfOnce) await caller.put(key, 'first');
      const before = await revision();
      for (const _ of ['request', 'repetition']) {
        await caller.put(key, 'second', options).catch(({ code }: { code: string }) => {
          expect(code).toMatch(/^ERR_(?:INVALID_ARGUMENT|CAS_FAILED|IDEMPOTENCY_MISMATCH)$/u);
        });
      }
      expect((await revision()) - before).toBeLessThanOrEqual(isOfOnce ? 1 : 0);
    });
    await fc.assert(property, { numRuns: 150 });
  });

  test.for<[string, (caller: Client) => unknown]>([
    ['text in place of the options', (caller) => caller.put('a/1', 'new', untyped('absent'))],
    ['a deletion with an undefined condition', (caller) => caller.delete('a/1', untyped({ condition: undefined }))],
    ['a txn with undefined conditions', (caller) => caller.txn(untyped({ if: undefined, then: [] }))],
    ['a list of an undefined prefix', (caller) => caller.list(untyped({ prefix: undefined }))],
    ['a watch of an undefined prefix', (caller) => caller.watch(untyped({ prefix: undefined }))],
    ['a watch of an undefined key', (caller) => caller.watch(untyped({ key: undefined }))],
    ['a deletion of an empty prefix', (caller) => caller.deleteRange({ prefix: '' })],
    ['a deletion from an empty start', (caller) => caller.deleteRange(untyped({ start: '', end: null }))],
    ['a deletion with an undefined end', (caller) => caller.deleteRange(untyped({ start: 'a', end: undefined }))],
    ['a deletion with a misspelled end', (caller) => caller.deleteRange(untyped({ start: 'a', ende: 'b' }))],
    ['a deletion with all: false', (caller) => caller.deleteRange(untyped({ all: false }))],
    ['a deletion with all and a prefix', (caller) => caller.deleteRange(untyped({ all: true, prefix: 'b' }))],
    [
      'a txn that deletes all keys',
      (caller) =>
        caller.txn({ then: [kind === 'node' ? untyped({ delete: { prefix: '' } }) : delRange('', untyped(null))] }),
    ],
  ])('%s is refused', async ([, call]) => {
    const caller = open();
    await caller.put('a/1', 'old');
    const before = await revision();
    await expect(Promise.try(call, caller)).rejects.toMatchObject(REFUSAL);
    expect(await revision()).toBe(before);
  });

  test('a cursor needs its range, even a cursor of all keys', async () => {
    const caller = open();
    for (const key of ['a/1', 'a/2']) await caller.put(key, 'private');
    for (const prefix of ['a/', '']) {
      const cursor = (await caller.list({ prefix, limit: 1 })).nextCursor!;
      await expect(caller.list({ cursor })).rejects.toMatchObject({ ...REFUSAL, details: { option: 'cursor' } });
      expect((await caller.list({ prefix, cursor, limit: 1 })).entries).toHaveLength(1);
    }
  });

  test('all: true deletes all keys', async () => {
    const caller = open();
    await caller.put('a/1', 'old');
    await caller.deleteRange({ all: true });
    expect((await caller.list()).count).toBe(0);
  });
});

test('a break with an undefined token is refused, because it would break any holder', async () => {
  await expect(client.locks.break('a', untyped({ token: undefined }))).rejects.toMatchObject(REFUSAL);
});

test('the lease that keys with a TTL share cannot be revoked, whether a client or a node has granted it', async () => {
  for (const key of ['sessions/1', 'sessions/2']) await client.put(key, 'ann', { ttl: '1m' });
  for (const key of ['sessions/3', 'sessions/4'])
    await fetch(`${node.url}/v1/kv/${key}?ttl=1m`, { method: 'PUT', body: 'bob' });
  const { entries } = await client.list({ prefix: 'sessions/' });
  expect(new Set(entries.map(({ lease }) => lease)).size).toBe(2);
  for (const { lease } of entries) await expect(client.revoke(lease!)).rejects.toThrow('delete the key instead');
  expect(await client.count({ prefix: 'sessions/' })).toBe(4);
});
