/** `once` means the same in each call, and its records last as long as the data that they guard. */
import { describe, expect, onTestFinished, test } from 'vitest';

import { hashOf } from '../../../src/client/transactions/once-record.ts';
import { put, type CallOptions, type Client, type KeyTransaction } from '../../../src/client/index.ts';
import { RECORD_LEASES_FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { begin, clusterOfToday, originOf, save } from '../../support/simulated-backup.ts';
import { SimShop } from './sim-shop.ts';

const debit = async (tx: KeyTransaction): Promise<number> => {
  await tx.add('wallet', -30);
  return (await tx.get<number>('wallet'))!;
};

describe('a string', () => {
  const shop = new SimShop();
  const { all } = shop;

  test.each<[string, (client: Client, options: CallOptions) => Promise<unknown>]>([
    ['put', (client, options) => client.put('k', 'v', options)],
    ['put with a TTL', (client, options) => client.put('k', 'v', { ...options, ttl: '1m' })],
    ['txn', (client, options) => client.txn({ then: [put('k', 'v')] }, options)],
    ['counter.add', (client, options) => client.counter('revenue').add(1290, options)],
    ['lease', async (client, options) => (await client.lease(options)).id],
    ['lock', async (client, options) => (await client.lock('a', options)).token],
    ['lock of several names', async (client, options) => (await client.lock(['a', 'b'], options)).locks[1]!.token],
  ])('is the same as { key } in %s', async (_, call) => {
    const [first] = await all(call(shop.client, { once: 'order-42' }));
    expect(String(first)).not.toMatch(/^ERR_/u);
    for (const once of ['order-42', { key: 'order-42' }]) {
      const [again] = await all(call(shop.cluster.client(), { once }));
      expect(again).toEqual(typeof first === 'object' ? expect.objectContaining(first) : first);
    }
  });

  test('a lock of several names still takes null as its timeout', async () => {
    expect(await all(shop.client.lock(['a', 'b'], { timeout: null as never }))).toMatchObject([{ locks: [{}, {}] }]);
  });

  test('protects a call of an embedded node', async () => {
    const adding = (): Promise<unknown> =>
      shop.cluster.nodes[0]!.call(({ counters }) => counters.add('revenue', 1290, { once: 'order-42' }));
    expect([...(await all(adding())), ...(await all(adding()))]).toMatchObject([{ value: 1290 }, { value: 1290 }]);
  });

  test('is refused if it is empty or too long', async () => {
    const revenue = shop.client.counter('revenue');
    const results = await all(...['', 'k'.repeat(256)].map((once) => revenue.add(1, { once })));
    expect([...results, ...(await all(revenue.get()))]).toEqual(['ERR_INVALID_ARGUMENT', 'ERR_INVALID_ARGUMENT', 0]);
  });
});

describe('request', () => {
  const shop = new SimShop();
  const pay = (request: unknown, key: unknown = 'payment'): Promise<number> =>
    shop.client.transact(debit, { once: { key: key as string, request } });

  test.each(['payment', 42])('a repetition of %j with another request is refused', async (key) => {
    const requests = [{ to: 'bob', cents: 30 }, { cents: 30, to: 'bob' }, { to: 'bob', cents: 900 }, undefined];
    for (const _ of ['in one commit', 'later']) {
      const results = await shop.all(...requests.map((request) => pay(request, key)));
      expect(results).toEqual([-30, -30, 'ERR_IDEMPOTENCY_MISMATCH', -30]);
    }
    expect(await shop.stored(`once/${key}`)).toEqual({ result: -30, request: '94eefad1691d05c1' });
  });

  test('a key that is no string is refused together with a ttl', async () => {
    const paying = shop.client.transact(debit, { once: { key: 42 as never, ttl: 3600 } });
    expect(await shop.all(paying)).toEqual(['ERR_INVALID_ARGUMENT']);
  });

  test('a record without a request fits each repetition', async () => {
    expect([...(await shop.all(pay(undefined))), ...(await shop.all(pay(900)))]).toEqual([-30, -30]);
  });
});

describe('the lease of a record', () => {
  const shop = new SimShop();
  const { all } = shop;

  test('is not listed, holds no lock, and can be revoked only without records', async () => {
    await all(shop.client.transact(debit, { once: 'a' }));
    const id = (await shop.cluster.run(shop.other.get('once/a')))!.lease!;
    const [leases] = await all(shop.other.leases());
    expect(leases).not.toContainEqual(expect.objectContaining({ id }));
    const locking = shop.cluster.nodes[0]!.call(({ locks }) => locks.acquire('name', { lease: id }));
    expect(await all(shop.other.revoke(id), locking)).toEqual(['ERR_INVALID_ARGUMENT', 'ERR_LEASE_NOT_FOUND']);
    await all(shop.other.delete('once/a'));
    await shop.cluster.run(shop.other.revoke(id));
  });

  test('survives a restore for the rest of its TTL, unlike that of another key', async () => {
    const cluster = await clusterOfToday(1);
    onTestFinished(() => cluster.close());
    const once = { key: 'a', ttl: '1m' } as const;
    const work = (tx: KeyTransaction): Promise<number> => (tx.put('hold', true, { ttl: once.ttl }), debit(tx));
    await cluster.run(cluster.client().transact(work, { once }));
    const backup = await save(cluster, 'n1');
    for (const node of cluster.nodes) node.crash();
    await begin(cluster, 'restored', await originOf(backup));
    const client = cluster.client();
    const keys = async (): Promise<unknown[]> => (await cluster.run(client.keys())).entries.map(({ key }) => key);
    expect([await cluster.run(client.transact(work, { once })), await keys()]).toEqual([-30, ['once/a', 'wallet']]);
    await cluster.advance('70s');
    expect(await keys()).toEqual(['wallet']);
  });
});

describe('below its feature level', () => {
  const featureLevel = RECORD_LEASES_FEATURE_LEVEL - 1;
  const shop = new SimShop({ platform: (_, platform) => ({ ...platform, featureLevel }) });

  test('the lease of a record is an ordinary one, as older members take it', async () => {
    await shop.all(shop.client.transact(debit, { once: 'a' }));
    const id = (await shop.cluster.run(shop.other.get('once/a')))!.lease!;
    await shop.cluster.run(shop.other.revoke(id));
    expect(await shop.stored('once/a')).toBeNull();
  });
});

test('a Buffer as the request has the hash of its JSON, which stored records have', () => {
  const body = Buffer.from('{"amount":30}');
  expect(hashOf({ body })).toBe(hashOf({ body: body.toJSON() }));
  expect(hashOf(body)).not.toBe(hashOf(Buffer.from('{"amount":31}')));
});
