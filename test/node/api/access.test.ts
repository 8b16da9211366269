/** Access control in a cluster on virtual time. */
import { afterEach, expect, test } from 'vitest';
import { KvorumError } from '../../../src/errors.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { encodeCursor, type Cursor } from '../../../src/node/api/cursor.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { accessOf, type NodeAccess } from '../../../src/api/access.ts';
import type { KvorumNode, ListAnswer, ListOptions } from '../../../src/api/kvorum-node.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';

let cluster: SimCluster;
afterEach(() => cluster.close());

function access(name: string): NodeAccess {
  return accessOf(cluster.node(name).node)!;
}

test.each([1, 2, 3, 4])('no write with a token is applied after its revocation: seed %i', async (seed) => {
  // Commands of a follower are under way for long.
  const random = (from: string, to: string): number => 1 + ((from.charCodeAt(1) * 7 + to.charCodeAt(1) * 13) % 5) * 20;
  cluster = await simCluster({ seed, network: { delayMs: random } });
  const policy = { enforce: true, principals: { orders: { write: ['orders/'] } } };
  await cluster.run(access('n1').apply(policy));
  const { token, id } = await cluster.run(access('n1').createToken('orders'));

  const denied: string[] = [];
  let writing = true;
  const writers = ['n1', 'n2', 'n3'].flatMap((name) =>
    Array.from({ length: 20 }, async (_, writer) => {
      const { node } = cluster.node(name);
      const principal = access(name).authenticate(token);
      expect(principal).toEqual({ name: 'orders', tokenId: id, expiresMs: expect.any(Number) });
      for (let i = 0; writing; i++) {
        try {
          await runAs(principal, () => node.put(`orders/${name}/${writer}`, String(i)));
        } catch (error) {
          if (!KvorumError.is(error, 'ERR_FORBIDDEN')) throw error;
          denied.push(name);
          return;
        }
        await new Promise<void>((resolve) => void cluster.time.schedule(3, resolve));
      }
    }),
  );
  await cluster.advance(1000);
  expect(denied).toEqual([]);
  await cluster.run(access('n2').revoke(id));
  const leader = cluster.leader!.node;
  const written = async (): Promise<unknown> => (await cluster.run(leader.list({ prefix: 'orders/' }))).entries;
  const before = await written();
  await cluster.advance(3000);
  writing = false;
  await cluster.run(Promise.all(writers));
  expect(await written()).toEqual(before);
  expect(denied).toHaveLength(60);
});

test('a read that waits for a leader is refused if its token has expired meanwhile', async () => {
  cluster = await simCluster({ seed: 9 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { read: ['orders/'] } } }));
  const { token } = await cluster.run(access('n1').createToken('orders', { ttlMs: 5000 }));
  const node = guardNode(cluster.node('n1').node);
  cluster.partition(['n1'], ['n2'], ['n3']);
  await cluster.advance(4000);
  const read = runAs(access('n1').authenticate(token), () => node.get('orders/1', { timeoutMs: 60_000 }));
  read.catch(() => undefined);
  await cluster.advance(40_000);
  cluster.heal();
  await expect(cluster.run(read)).rejects.toThrow(/has expired/u);
});

test('a member that lags behind a revocation creates no join token and changes no members for the token', async () => {
  let lagging = '';
  cluster = await simCluster({ seed: 12, network: { delayMs: (_, to) => (to === `${lagging}:1` ? 300 : 1) } });
  const leader = cluster.leader!.name;
  const other = leader === 'n3' ? 'n2' : 'n3';
  await cluster.run(access(leader).apply({ enforce: true, principals: { root: { roles: ['admin'] } } }));
  const { token, id } = await cluster.run(access(leader).createToken('root'));
  const node = guardNode(cluster.node(other).node);
  const root = access(other).authenticate(token);
  const asRoot = <T>(call: () => Promise<T>): Promise<T> => runAs(root, call);
  const { members } = node;
  expect(await cluster.run(asRoot(() => members.createToken()))).toMatchObject({ token: expect.any(String) });

  lagging = other;
  await cluster.run(access(leader).revoke(id));
  expect(access(other).ended(root!)).toBeNull();
  const calls: Promise<unknown>[] = [
    asRoot(() => members.createToken()),
    asRoot(() => members.createToken({ role: 'agent' })),
    asRoot(() => members.demote('n1')),
    asRoot(() => members.remove('n1')),
    asRoot(() => members.upgrade()),
    asRoot(() => node.transferLeadership()),
  ];
  const outcomes = await cluster.run(Promise.allSettled(calls));
  const refused = { reason: { code: 'ERR_FORBIDDEN', message: expect.stringMatching(/was revoked/u) } };
  expect(outcomes).toMatchObject(calls.map(() => refused));
  expect(cluster.leader!.name).toBe(leader);
  expect(await cluster.run(cluster.leader!.node.members.list())).toMatchObject(
    ['n1', 'n2', 'n3'].map((name) => ({ name, role: 'voter' })),
  );
});

test('a member without a leader creates no join token for a caller with an access token', async () => {
  cluster = await simCluster({ seed: 13 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { root: { roles: ['admin'] } } }));
  const { token } = await cluster.run(access('n1').createToken('root'));
  const { members } = guardNode(cluster.node('n3').node);
  const root = access('n3').authenticate(token);
  cluster.partition(['n3'], ['n1', 'n2']);
  const begun = cluster.now;
  const created = runAs(root, () => members.createToken({ timeoutMs: 500 }));
  await expect(cluster.run(created)).rejects.toMatchObject({
    code: expect.stringMatching(/^ERR_(NO_LEADER|TIMEOUT)$/u),
  });
  expect(cluster.now - begun).toBeLessThan(1000);
});

test('a read and a watch end when their permission ends', async () => {
  cluster = await simCluster({ seed: 5 });
  const policyOf = (prefix: string): object => ({ enforce: true, principals: { orders: { read: [prefix] } } });
  await cluster.run(access('n1').apply(policyOf('orders/')));
  const orders = { name: 'orders', tokenId: null };
  const node = guardNode(cluster.node('n3').node);
  const watch = await cluster.run(runAs(orders, () => node.watch({ prefix: 'orders/' })));
  await cluster.run(node.put('orders/1', 'a'));
  expect((await cluster.run(watch.next())).value).toMatchObject({ events: [{ type: 'put' }] });
  const next = watch.next();
  next.catch(() => undefined);
  await cluster.run(access('n1').apply(policyOf('stock/')));
  await cluster.run(node.put('orders/1', 'b'));
  await expect(cluster.run(next)).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  await expect(cluster.run(runAs(orders, () => node.get('orders/1')))).rejects.toMatchObject({
    code: 'ERR_FORBIDDEN',
    details: { principal: 'orders', permission: 'read' },
  });
  expect((await cluster.run(runAs(orders, () => node.get('stock/1')))).entry).toBeNull();
});

test('a member that has not received the first policy yet refuses what the policy does not allow', async () => {
  let lagging = '';
  cluster = await simCluster({ seed: 7, network: { delayMs: (_, to) => (to === `${lagging}:1` ? 300 : 1) } });
  lagging = cluster.leader!.name === 'n3' ? 'n2' : 'n3';
  const anonymous = { name: 'anonymous', tokenId: null };
  const node = guardNode(cluster.node(lagging).node);
  const asAnonymous = async (call: () => Promise<unknown>): Promise<unknown> => {
    try {
      return await runAs(anonymous, call);
    } catch (error) {
      return (error as KvorumError).code;
    }
  };
  await cluster.run(
    access(cluster.leader!.name).apply({ enforce: true, principals: { anonymous: { read: ['orders/'] } } }),
  );
  expect(access(lagging).revision).toBe(0);
  const calls = [
    asAnonymous(() => node.put('stock/1', 'a')),
    asAnonymous(() => node.get('stock/0')),
    asAnonymous(() => node.list({ prefix: 'stock/' })),
    asAnonymous(() => node.get('orders/1')),
  ];
  expect(await cluster.run(Promise.all(calls))).toEqual([
    ...Array.from({ length: 3 }, () => 'ERR_FORBIDDEN'),
    expect.objectContaining({ entry: null }),
  ]);
});

test('a revoked token cannot renew leases, and renewals of others in the same turn succeed', async () => {
  cluster = await simCluster({ seed: 8 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: {}, stock: {} } }));
  const revoked = await cluster.run(access('n1').createToken('orders'));
  const node = guardNode(cluster.node('n1').node);
  const orders = access('n1').authenticate(revoked.token);
  const stock = { name: 'stock', tokenId: null };
  const { id: own } = await cluster.run(runAs(orders, () => node.leases.grant()));
  const { id: lease } = await cluster.run(runAs(stock, () => node.leases.grant()));
  await cluster.run(access('n1').revoke(revoked.id));
  const renewals = Promise.allSettled([
    runAs(orders, () => node.leases.renew(own)),
    runAs(stock, () => node.leases.renew(lease)),
  ]);
  expect(await cluster.run(renewals)).toMatchObject([
    { status: 'rejected', reason: { code: 'ERR_FORBIDDEN' } },
    { status: 'fulfilled', value: { id: lease } },
  ]);
});

test('a lock that is granted to a revoked token is released again', async () => {
  cluster = await simCluster({ seed: 10 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { write: ['orders/'] } } }));
  const { token, id } = await cluster.run(access('n1').createToken('orders'));
  const { node } = cluster.node('n1');
  const held = await cluster.run(node.locks.acquire('orders/1'));
  const waiting = runAs(access('n1').authenticate(token), () => node.locks.acquire('orders/1', { waitMs: 10_000 }));
  waiting.catch(() => undefined);
  await cluster.advance(100);
  await cluster.run(access('n2').revoke(id));
  await cluster.run(node.locks.release('orders/1', held));
  await expect(cluster.run(waiting)).rejects.toMatchObject({ message: expect.stringMatching(/was revoked/u) });
  expect(await cluster.run(node.locks.get('orders/1'))).toMatchObject({ holders: [] });
});

test('while refusals are only counted, anonymous callers cannot create tokens or change the policy', async () => {
  cluster = await simCluster({ seed: 11 });
  const policy = { principals: { root: { roles: ['admin'] }, anonymous: { write: [''] } } };
  await cluster.run(access('n1').apply(policy));
  const anonymous = { name: 'anonymous', tokenId: null };
  const refused = { code: 'ERR_FORBIDDEN', details: { principal: 'anonymous', permission: 'admin' } };
  await expect(cluster.run(runAs(anonymous, () => access('n1').createToken('root')))).rejects.toMatchObject(refused);
  await expect(cluster.run(runAs(anonymous, () => access('n1').apply(policy)))).rejects.toMatchObject(refused);
  const { refusals } = await cluster.run(runAs(anonymous, () => access('n1').get()));
  expect(refusals).toMatchObject([{ principal: 'anonymous' }]);
});

test('a watch ends before its next event when its token has expired', async () => {
  cluster = await simCluster({ seed: 9 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { read: ['orders/'] } } }));
  const { token } = await cluster.run(access('n1').createToken('orders', { ttlMs: 5000 }));
  const node = guardNode(cluster.node('n1').node);
  const orders = access('n1').authenticate(token);
  const watch = await cluster.run(runAs(orders, () => node.watch({ prefix: 'orders/' })));
  await cluster.run(node.put('orders/1', 'a'));
  expect((await cluster.run(watch.next())).value).toMatchObject({ events: [{ type: 'put' }] });
  await cluster.advance(5000);
  await cluster.run(node.put('orders/1', 'b'));
  await expect(cluster.run(watch.next())).rejects.toMatchObject({ message: expect.stringMatching(/has expired/u) });
});

test('while refusals are only counted, every call works', async () => {
  cluster = await simCluster({ seed: 6 });
  await cluster.run(access('n1').apply({ principals: { orders: {} } }));
  const { node } = cluster.node('n1');
  const put = (): Promise<unknown> => runAs({ name: 'orders', tokenId: null }, () => node.put('stock/1', 'a'));
  await cluster.run(put());
  await cluster.run(put());
  const { refusals } = await cluster.run(access('n1').get());
  expect(refusals).toEqual([
    {
      principal: 'orders',
      reason: 'orders may not write stock/1; it may write nothing. Add "write": ["stock/"]',
      count: 2,
    },
  ]);
});

test('each member forgets its counted refusals when the policy changes, not when a token is revoked', async () => {
  cluster = await simCluster({ seed: 12 });
  const names = ['n1', 'n2', 'n3'];
  const counts = async (): Promise<readonly number[]> =>
    (await cluster.run(Promise.all(names.map((name) => access(name).get())))).map(({ refusals }) => refusals.length);
  await cluster.run(access('n1').apply({ principals: { orders: {} } }));
  await cluster.run(Promise.all(names.map((name) => access(name).refresh())));
  for (const name of names) {
    await cluster.run(runAs({ name: 'orders', tokenId: null }, () => cluster.node(name).node.put('stock/1', 'a')));
  }
  expect(await counts()).toEqual([1, 1, 1]);
  await cluster.run(access('n2').revoke('0123456789abcdef'));
  expect(await counts()).toEqual([1, 1, 1]);
  await cluster.run(access('n1').apply({ principals: { orders: { write: ['stock/'] } } }));
  expect(await counts()).toEqual([0, 0, 0]);
});

test('the policy is no key for callers: they can neither write, delete, list nor watch it', async () => {
  cluster = await simCluster({ seed: 7 });
  const { node } = cluster.node('n1');
  const key = '_kvorum/access';
  const watch = await cluster.run(node.watch());
  await cluster.run(access('n1').apply({ principals: { anonymous: { write: [''] } } }));
  const { revision } = access('n1');
  const badKey = { code: 'ERR_BAD_KEY', message: expect.stringContaining('kvorum access apply') };
  await expect(cluster.run(node.put(key, '{}'))).rejects.toMatchObject(badKey);
  await expect(cluster.run(node.delete(key))).rejects.toMatchObject(badKey);
  await expect(cluster.run(node.txn({ then: [{ put: { key, value: '{}' } }] }))).rejects.toMatchObject(badKey);
  await expect(cluster.run(node.txn({ else: [{ delete: { key } }] }))).rejects.toMatchObject(badKey);
  expect(await cluster.run(node.deleteRange({ prefix: '_kvorum/' }))).toMatchObject({ deleted: 0 });
  expect(await cluster.run(node.list())).toMatchObject({ entries: [], count: 0 });
  const read = await cluster.run(node.txn({ then: [{ range: { prefix: '' } }] }));
  expect(read.responses).toEqual([{ range: { entries: [], count: 0 } }]);
  await cluster.run(node.put('orders/1', 'a'));
  expect((await cluster.run(watch.next())).value).toMatchObject({ events: [{ entry: { key: 'orders/1' } }] });
  expect(access('n1').revision).toBe(revision);
});

test('the numbers of all locks and counters need the role monitor', async () => {
  cluster = await simCluster({ seed: 15 });
  const node = guardNode(cluster.node('n1').node);
  for (const name of ['orders/1', 'stock/1']) {
    await cluster.run(node.counters.add(name));
    await cluster.run(node.locks.acquire(name));
  }
  const read = ['orders/'];
  const principals = { orders: { read }, root: { read, roles: ['monitor'] } };
  const totals = (name: string): Promise<unknown> =>
    cluster.run(
      runAs({ name, tokenId: null }, async () => {
        const options = { prefix: 'orders/' };
        const [{ counters, total }, { locks, totals }] = [
          await node.inspect.counters(options),
          await node.inspect.locks(options),
        ];
        expect([counters, locks]).toMatchObject([[{ name: 'orders/1' }], [{ name: 'orders/1' }]]);
        return [total, totals?.names ?? null];
      }),
    );
  expect(await totals('orders')).toEqual([2, 2]);
  await cluster.run(access('n1').apply({ principals }));
  expect(await totals('orders')).toEqual([2, 2]);
  await cluster.run(access('n1').apply({ enforce: true, principals }));
  expect(await totals('orders')).toEqual([null, null]);
  expect(await totals('root')).toEqual([2, 2]);
});

test('the role monitor sees names and numbers, but neither values nor owners', async () => {
  cluster = await simCluster({ seed: 16, nodes: 1 });
  const node = guardNode(cluster.node('n1').node);
  const owner = 'planted';
  await cluster.run(node.counters.add('orders/visits', 7));
  await cluster.run(node.elections.campaign('orders/relay', { value: 'planted', owner }));
  const { lease } = await cluster.run(node.locks.acquire('orders/job', { owner }));
  void node.locks.acquire('orders/job', { owner, waitMs: 60_000 }).catch(() => undefined);
  await cluster.advance(100);
  const roles = ['monitor'];
  const principals = {
    grafana: { roles },
    orders: { read: ['orders/'], roles },
    operator: { roles: ['operate'] },
  };
  const read = (name: string): Promise<readonly unknown[]> =>
    cluster.run(
      runAs({ name, tokenId: null }, async () => [
        await node.inspect.counters(),
        await node.inspect.locks(),
        await node.locks.list(),
        await node.inspect.events({ kind: 'lock' }),
        await node.inspect.leases(),
        await node.leases.list(),
      ]),
    );
  await cluster.run(access('n1').apply({ principals }));
  const all = await read('grafana');
  expect(all[0]).toMatchObject({ counters: [{ name: 'orders/visits', value: 7 }] });
  await cluster.run(access('n1').apply({ enforce: true, principals }));
  const hidden = await read('grafana');
  expect(JSON.stringify(hidden)).not.toContain('planted');
  expect(hidden).toMatchObject([
    { counters: [{ name: 'orders/visits', value: null }], total: 1 },
    { locks: [{ name: 'orders/job', held: 1, waiting: 1, holder: { lease, owner: null } }, { value: null }] },
    [{ name: 'orders/job', holders: [{ owner: null }], queue: [{ owner: null }] }, { name: 'orders/relay' }],
    { events: [{ subject: 'orders/relay' }, { subject: 'orders/job', detail: { lease, owner: null } }] },
    { total: 3 },
    [{ owner: null }, { owner: null }, { owner: null }],
  ]);
  // The leases are those of a caller with full access.
  const [counters, locks, list, events] = await read('orders');
  expect([counters, locks, list, events]).toEqual(all.slice(0, 4));
  const ofOperator = await read('operator');
  expect(ofOperator[0]).toEqual(hidden[0]);
  expect(ofOperator.slice(2).map((each) => JSON.stringify(each))).toEqual(
    all.slice(2).map((each) => JSON.stringify(each)),
  );
});

test('a made-up cursor lists no folders outside of the permitted range', async () => {
  cluster = await simCluster({ seed: 8 });
  const node = guardNode(cluster.node('n1').node);
  for (const key of ['invoices/1', 'orders/1', 'orders/2', 'stock/1']) await cluster.run(node.put(key, 'a'));
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { read: ['orders/'] } } }));
  const list = (options: ListOptions): Promise<ListAnswer> =>
    cluster.run(runAs({ name: 'orders', tokenId: null }, () => node.list({ delimiter: '\u0001', ...options })));
  const cursor = { revision: 1, count: 0, after: 'orders/', start: 'orders/', end: 'orders0' };
  const refused = (changes: Partial<Cursor>): Promise<unknown> =>
    list({ cursor: encodeCursor({ ...cursor, ...changes }) }).then(
      () => null,
      ({ code }: KvorumError) => code,
    );
  expect(await refused({ after: '' })).toBe('ERR_INVALID_ARGUMENT');
  expect(await refused({ end: 'orders/2' })).toBe('ERR_INVALID_ARGUMENT');
  expect(await refused({ after: 'stock/', start: 'stock/', end: 'a' })).toBe('ERR_FORBIDDEN');
  const first = await list({ prefix: 'orders/', limit: 1 });
  const second = await list({ cursor: first.nextCursor! });
  expect([first, second].map(({ entries }) => entries.map(({ key }) => key))).toEqual([['orders/1'], ['orders/2']]);
});

test('a principal can neither renew, read nor revoke the leases of others', async () => {
  cluster = await simCluster({ seed: 9 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: {}, stock: {} } }));
  const as = <T>(name: string, call: () => Promise<T>): Promise<T> => cluster.run(runAs({ name, tokenId: null }, call));
  const { leases } = cluster.node('n2').node;
  const { id } = await as('orders', () => leases.grant());
  const { leases: elsewhere } = cluster.node('n3').node;
  for (const call of ['renew', 'get', 'revoke'] as const) {
    await expect(as<unknown>('stock', () => elsewhere[call](id))).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  }
  await as('orders', () => elsewhere.renew(id));
  expect(await as('orders', () => elsewhere.get(id))).toMatchObject({ id });
  await as('orders', () => elsewhere.revoke(id));
});

test('a principal can neither renew nor release the locks of others', async () => {
  cluster = await simCluster({ seed: 14 });
  const write = ['shared/'];
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { write }, stock: { write } } }));
  const as = <T>(name: string, call: () => Promise<T>): Promise<T> => cluster.run(runAs({ name, tokenId: null }, call));
  const { locks } = guardNode(cluster.node('n2').node);
  const { locks: elsewhere } = guardNode(cluster.node('n3').node);
  const { lease, token } = await as('orders', () => locks.acquire('shared/job'));
  for (const holder of [{ lease }, { token }]) {
    for (const call of ['renew', 'release'] as const) {
      await expect(as<unknown>('stock', () => elsewhere[call]('shared/job', holder))).rejects.toMatchObject({
        code: 'ERR_FORBIDDEN',
        message: expect.stringMatching(/leases of orders/u),
      });
    }
  }
  expect(await as('orders', () => elsewhere.renew('shared/job', { token }))).toMatchObject({ ttlMs: 15_000 });
  expect(await as('orders', () => elsewhere.release('shared/job', { lease }))).toMatchObject({ released: true });
});

test('a principal can neither sync nor end shard instances of others, and its own instances leave', async () => {
  cluster = await simCluster({ seed: 10 });
  const write = ['jobs'];
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { write }, stock: { write } } }));
  const as = <T>(name: string, call: () => Promise<T>): Promise<T> => cluster.run(runAs({ name, tokenId: null }, call));
  const { shards } = guardNode(cluster.node('n2').node);
  const { shards: elsewhere } = guardNode(cluster.node('n3').node);
  for (const abandon of [true, false]) {
    const { lease } = await as('orders', () => shards.join('jobs', { name: 'a' }));
    const request = { lease, seenVersion: 0 };
    const forbidden = { code: 'ERR_FORBIDDEN', message: expect.stringMatching(/leases of orders/u) };
    await expect(as('stock', () => elsewhere.sync('jobs', { ...request, leaving: true }))).rejects.toMatchObject(
      forbidden,
    );
    // The name of the other space is for its principals only.
    await expect(as('stock', () => elsewhere.sync('jobs/stock', request))).rejects.toMatchObject(forbidden);
    await expect(as('stock', () => elsewhere.leave('jobs', lease, { abandon }))).rejects.toMatchObject(forbidden);
    expect(await as('orders', () => elsewhere.sync('jobs', request))).toMatchObject({ ttlMs: expect.any(Number) });
    expect(await as('orders', () => elsewhere.leave('jobs', lease, { abandon }))).toMatchObject({ left: true });
  }
});

test('a removed principal renews no lease, so its lock is free after the TTL', async () => {
  cluster = await simCluster({ seed: 21 });
  const apply = (principals: object, enforce = true) => cluster.run(access('n1').apply({ enforce, principals }));
  const node = guardNode(cluster.node('n2').node);
  // A caller with a client certificate has no token that could be revoked.
  const asOrders = <T>(call: () => Promise<T>): Promise<T> =>
    cluster.run(runAs({ name: 'orders', tokenId: null }, call));
  await apply({ orders: { write: ['job'] } });
  const { lease } = await asOrders(() => node.locks.acquire('job', { ttlMs: 3000 }));
  const renew = (): Promise<unknown> => asOrders(() => node.leases.renew(lease));

  await apply({ orders: {} });
  await cluster.advance(100);
  await renew();
  await apply({}, false);
  await cluster.advance(100);
  await renew();
  await apply({});
  await cluster.advance(100);
  await expect(renew()).rejects.toMatchObject({
    code: 'ERR_FORBIDDEN',
    message: 'orders may not renew leases: the policy has no principal orders',
  });
  await cluster.advance(4000);
  expect((await cluster.run(node.locks.get('job'))).holders).toEqual([]);
});

test.each([
  ['loses its place when its token is revoked', false],
  ['keeps its place if it has gone on with a new token at another member', true],
])('a waiter between two requests %s', async (_, hasNewToken) => {
  cluster = await simCluster({ seed: 21 });
  await cluster.run(access('n1').apply({ enforce: true, principals: { orders: { write: ['job'] } } }));
  const first = await cluster.run(access('n1').createToken('orders'));
  const second = await cluster.run(access('n1').createToken('orders'));
  const as = <T>(name: string, token: string, call: (node: KvorumNode) => Promise<T>): Promise<T> =>
    cluster.run(runAs(access(name).authenticate(token), () => call(guardNode(cluster.node(name).node))));
  const { locks } = cluster.node('n1').node;
  const held = await cluster.run(locks.acquire('job', { ttlMs: 60_000 }));
  const { id: lease } = await as('n2', first.token, (node) => node.leases.grant({ ttlMs: 60_000 }));
  const wait = (node: KvorumNode): Promise<unknown> =>
    node.locks.acquire('job', { lease, waitMs: 200, keepPlace: true });
  await expect(as('n2', first.token, wait)).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  await expect(as('n3', (hasNewToken ? second : first).token, wait)).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  await cluster.run(access('n1').revoke(first.id));
  await cluster.advance(500);
  await cluster.run(locks.release('job', { token: held.token }));
  expect((await cluster.run(locks.get('job'))).holders).toMatchObject(hasNewToken ? [{ lease }] : []);
});

test('an agent checks DHT calls from its start, follows the policy, and keeps it without members', async () => {
  cluster = await simCluster({ seed: 22, nodes: 1 });
  const allow = (prefix: string): Promise<unknown> =>
    cluster.run(access('n1').apply({ enforce: true, principals: { agents: { write: [prefix] } } }));
  const agent = cluster.add('a1', { role: 'agent' });
  agent.options = { ...agent.options, dataDir: 'kept' };
  const outcomes = (name: string): Promise<string[]> => {
    const { dht } = agent.node;
    const calls = [dht.put(name, 'x'), dht.get(name), dht.providers(`service/${name}`)];
    return cluster.run(
      Promise.all(
        calls.map((call) =>
          call.then(
            () => 'ok',
            ({ code }: KvorumError) => code,
          ),
        ),
      ),
    );
  };
  const expectOnly = async (allowed: string, refused: string): Promise<void> => {
    expect(await outcomes(refused)).toEqual(['ERR_FORBIDDEN', 'ERR_FORBIDDEN', 'ERR_FORBIDDEN']);
    expect(await outcomes(allowed)).toEqual(['ok', 'ok', 'ok']);
  };
  await allow('orders/');
  await cluster.run(agent.start());
  await expectOnly('orders/a', 'billing/a');
  await allow('billing/');
  await cluster.advance(3100);
  await expectOnly('billing/a', 'orders/a');
  cluster.node('n1').crash();
  await cluster.run(agent.close());
  await cluster.run(agent.start());
  await expectOnly('billing/a', 'orders/a');
});
