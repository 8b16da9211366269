/** Overviews of locks, leases and counters, at a node and with as many as the limits allow. */
import { describe, expect, test } from 'vitest';
import type { KvorumNode } from '../../../src/index.ts';
import { LeaseTable, type LeaseRecord } from '../../../src/kv/leases.ts';
import { LockTable } from '../../../src/lock/lock-table.ts';
import type { Contender, LockRecord } from '../../../src/lock/types.ts';
import { EntryTimes } from '../../../src/node/inspect/entry-times.ts';
import { summarizeLocks } from '../../../src/node/inspect/lock-summaries.ts';
import { simCluster } from '../../../src/testing/index.ts';

test('a follower lists them, also without a leader', async () => {
  const cluster = await simCluster({ seed: 4 });
  const node = cluster.nodes.find((one) => one !== cluster.leader)!;
  const on = <T>(action: (called: KvorumNode) => Promise<T>): Promise<T> => cluster.run(node.call(action));
  const lease = await on((called) => called.leases.grant({ ttlMs: 60_000, owner: 'me' }));
  await on((called) => called.put('k', 'x', { lease: lease.id }));
  await on((called) => called.locks.acquire('a/1', { lease: lease.id, owner: 'me' }));
  const waits = ['b', 'c'].map((owner) =>
    on((called) => called.locks.acquire('a/1', { owner, waitMs: 30_000, ttlMs: 60_000 })),
  );
  for (const wait of waits) wait.catch(() => undefined);
  await on((called) => called.locks.acquire('b', { permits: 3, ttlMs: 60_000 }));
  await on((called) => called.elections.campaign('e', { value: 'v', ttlMs: 60_000 }));
  for (const name of ['x', 'x/1', 'x/2', 'y']) await on((called) => called.counters.add(name));
  await cluster.advance(500);
  for (const one of cluster.nodes) if (one !== node) one.crash();

  const stale = { consistency: 'stale' } as const;
  const locks = await on((called) => called.inspect.locks(stale));
  expect(locks.totals).toEqual({
    names: 3,
    held: 3,
    contended: 1,
    waiting: 2,
    kinds: { lock: 1, semaphore: 1, election: 1, barrier: 0 },
  });
  expect(locks.locks.map(({ name, held, waiting }) => [name, held, waiting])).toEqual([
    ['a/1', 1, 2],
    ['b', 1, 0],
    ['e', 1, 0],
  ]);
  expect(locks.locks[0]).toMatchObject({ holder: { lease: lease.id, owner: 'me' }, next: { owner: 'b' } });
  const { sinceMs } = locks.locks[0]!.next!;
  expect(locks.locks[0]!.holder!.since).toBeLessThanOrEqual(sinceMs!);
  const elections = await on((called) => called.inspect.locks({ ...stale, kind: 'election' }));
  expect(elections.locks).toMatchObject([{ name: 'e', value: 'v' }]);
  const waiting = await on((called) => called.inspect.locks({ ...stale, sort: 'waiting', prefix: 'a/' }));
  expect(waiting.locks.map(({ name }) => name)).toEqual(['a/1']);
  const others = await on((called) => called.inspect.locks({ ...stale, exclude: 'election' }));
  expect(others.locks.map(({ name }) => name)).toEqual(['a/1', 'b']);
  const first = await on((called) => called.inspect.locks({ ...stale, limit: 2 }));
  const rest = await on((called) => called.inspect.locks({ ...stale, after: first.next! }));
  expect([first.next, rest.locks.map(({ name }) => name), rest.next]).toEqual(['b', ['e'], null]);

  const leases = await on((called) => called.inspect.leases({ ...stale, limit: 1 }));
  expect(leases).toMatchObject({
    leases: [{ id: lease.id, owner: 'me', keys: 1, locks: 1 }],
    next: lease.id,
    total: 5,
  });
  expect((await on((called) => called.inspect.leases({ ...stale, after: lease.id }))).leases).toHaveLength(4);
  const counters = await on((called) => called.inspect.counters({ ...stale, prefix: 'x', limit: 2 }));
  expect(counters).toEqual({
    counters: [
      { name: 'x', value: 1 },
      { name: 'x/1', value: 1 },
    ],
    next: 'x/1',
    total: 4,
  });
  expect(await on((called) => called.inspect.counters({ ...stale, prefix: 'x', after: 'x/1' }))).toMatchObject({
    counters: [{ name: 'x/2' }],
    next: null,
  });
  expect(await on((called) => called.locks.get('a/1', stale))).toMatchObject({ queue: [{}, {}] });
  expect(await on((called) => called.elections.get('e', stale))).toMatchObject({ value: 'v' });
  cluster.close();
});

describe('a page takes less than 200 ms', () => {
  const LIMIT_MS = 200;

  /** Counts the time of the processor, which other programs do not change. */
  function timed<T>(action: () => T): T {
    const before = process.threadCpuUsage();
    const result = action();
    const { user, system } = process.threadCpuUsage(before);
    expect((user + system) / 1000).toBeLessThan(LIMIT_MS);
    return result;
  }

  test('with 200,000 leases, of which some end and begin meanwhile', () => {
    const records = new Map<string, LeaseRecord>();
    const table = new LeaseTable(records);
    const terms = { ttlMs: 10_000, owner: null, ofLock: false };
    for (let id = 1; id <= 200_000; id++) table.grant(String(id), terms);
    // The first page builds the index.
    expect(timed(() => table.list(null, 100)).map(({ id }) => id)).toHaveLength(100);
    for (let id = 1; id <= 1000; id++) {
      table.renew(String(id + 5000));
      table.end(String(id));
      table.grant(String(200_000 + id), terms);
    }
    expect(timed(() => table.list('199999', 2)).map(({ id }) => id)).toEqual(['200000', '200001']);
    expect(timed(() => table.list(null, 1))[0]!.id).toBe('1001');
  });

  test('with 10,000 locks, of which half have waiters', () => {
    const locks = new LockTable(new Map<string, LockRecord>(), new Map<string, Contender>());
    const terms = { kind: 'lock', mode: 'write', limit: 1, delayMs: 0, owner: null, value: null, wait: true } as const;
    for (let i = 0; i < 20_000; i++) {
      const name = `l/${i % 10_000}`;
      if (i < 15_000) locks.acquire({ ...terms, name, lease: String(i + 1) }, { index: i + 1, time: 1 });
    }
    locks.acquire({ ...terms, name: 'l/7', lease: '20001' }, { index: 20_001, time: 1 });
    const { locks: found, totals } = timed(() =>
      summarizeLocks(locks, { sort: 'waiting', limit: 100 }, new EntryTimes()),
    );
    expect(found[0]).toMatchObject({ name: 'l/7', waiting: 2 });
    expect(totals).toMatchObject({ names: 10_000, held: 10_000, contended: 5000, waiting: 5001 });
    expect(timed(() => summarizeLocks(locks, { kind: 'election', limit: 100 }, new EntryTimes())).locks).toEqual([]);
  });
});
