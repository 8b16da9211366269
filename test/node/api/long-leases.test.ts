/** Leases that last for long, or have many keys, on virtual time. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import type { Lease } from '../../../src/kv/leases.ts';
import { Coordinator } from '../../../src/machine/coordinator.ts';
import { LONG_LIFE_FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { MAX_LEASES } from '../../../src/machine/limits.ts';
import { SCARCE_LEASES } from '../../../src/node/api/lease-api.ts';
import { Lessor, MAX_BATCH } from '../../../src/node/api/lessor.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from '../../../src/testing/index.ts';
import { TEST_SEED } from '../../support/seed.ts';

const MINUTE = 60_000;
const DAY = 1440 * MINUTE;

async function begin(options: SimClusterOptions): Promise<SimCluster> {
  const cluster = await simCluster(options);
  onTestFinished(() => cluster.close());
  return cluster;
}

/** Lets all members believe that the cluster has so many leases. */
function pretendLeases(count: number): void {
  vi.spyOn(Coordinator.prototype, 'leaseCount', 'get').mockReturnValue(count);
}

describe('lent leases', () => {
  test.each([0, 1, 2].map((more) => TEST_SEED + more))(
    'cold starts share few leases through crashes, and each key gets its TTL (seed %i)',
    async (seed) => {
      const cluster = await begin({ seed });
      pretendLeases(SCARCE_LEASES);
      const rng = cluster.random.fork();
      const ends = new Map<string, number>();
      const coldStart = async (key: string, ttl: number, once: { key: string } | undefined): Promise<number> => {
        await using client = cluster.client({ timeout: '30s' });
        return (await client.put(key, 'x', { ttl, once })).revision;
      };
      const invoke = async (key: string): Promise<void> => {
        const [ttl, once] = [rng.pick([60 * MINUTE, DAY]), rng.chance(0.5) ? { key } : undefined];
        ends.set(key, cluster.now + ttl);
        const revision = await coldStart(key, ttl, once);
        if (once !== undefined) expect(await coldStart(key, ttl, once)).toBe(revision);
      };
      for (let round = 0; round < 3; round++) {
        const puts = Promise.all(Array.from({ length: 30 }, (_, at) => invoke(`${round}-${at}`)));
        await cluster.advance(rng.between(0, 30));
        const victim = rng.pick(cluster.nodes);
        victim.crash();
        await cluster.run(Promise.all([puts, victim.start()]));
      }
      await cluster.advance('3s');
      const leases = (await cluster.run(cluster.leader!.node.leases.list())).filter(({ keys }) => keys.length > 0);
      // Two TTLs in each of six processes.
      expect(leases.length).toBeLessThanOrEqual(12);
      const early = leases.flatMap(({ keys, remainingMs }) =>
        keys.map((key) => ends.get(key)! - cluster.now - remainingMs),
      );
      expect(early).toHaveLength(ends.size);
      expect(Math.max(...early)).toBeLessThanOrEqual(0);
    },
  );

  test('an agent does not revoke the lease from a member that has answered too late', async () => {
    const cluster = await begin({});
    pretendLeases(SCARCE_LEASES);
    const agent = cluster.add('a1', { role: 'agent' });
    await cluster.run(agent.start());
    await cluster.advance('2s');
    const borrow = async (): Promise<string> =>
      (await cluster.run(agent.node.leases.grant({ ttlMs: DAY / 2, forKey: true }))).id;
    const id = await borrow();
    expect(await borrow()).toBe(id);
    for (const member of cluster.nodes.slice(0, 3)) {
      await cluster.run(member.node.transferLeadership(member.name === 'n1' ? 'n2' : 'n1'));
      await cluster.advance(100);
      member.pause();
      await borrow();
      member.resume();
      await cluster.advance('3s');
    }
    expect(await cluster.run(agent.node.leases.get(id))).toMatchObject({ id });
  });

  test('a member does not lend the lease of another principal', async () => {
    const cluster = await begin({ nodes: 1 });
    pretendLeases(SCARCE_LEASES);
    const { leases } = cluster.node('n1').node;
    const borrow = async (name: string): Promise<string> =>
      (await cluster.run(runAs({ name, tokenId: null }, () => leases.grant({ ttlMs: DAY / 2, forKey: true })))).id;
    const first = await borrow('a');
    expect(await borrow('a')).toBe(first);
    expect(await borrow('b')).not.toBe(first);
  });

  test.each([SCARCE_LEASES - 1, SCARCE_LEASES])(
    'with %i leases, renewing or revoking the lease of a key touches no key of another client',
    async (count) => {
      const cluster = await begin({ nodes: 1 });
      pretendLeases(count);
      const { leases } = cluster.node('n1').node;
      const [job, shop] = [cluster.client(), cluster.client()];
      await cluster.run(shop.put('session', 'x', { ttl: DAY }));
      await cluster.run(job.put('progress', 'x', { ttl: DAY }));
      const id = (await cluster.run(job.get('progress')))!.lease!;
      const { owner } = (await cluster.run(leases.list())).find((lease) => lease.id === id)!;
      const results = await cluster.run(Promise.allSettled([leases.renew(id).then(() => job.revoke(id))]));
      results.push(...(await cluster.run(Promise.allSettled([job.revoke(id)]))));
      const isLent = count === SCARCE_LEASES;
      expect(owner === 'lent to the keys of several clients').toBe(isLent);
      expect(results).toMatchObject(
        isLent
          ? ['put the key again', 'delete the key'].map((advice) => ({
              reason: { code: 'ERR_INVALID_ARGUMENT', message: expect.stringContaining(advice) as string },
            }))
          : [{ status: 'fulfilled' }, { reason: { code: 'ERR_LEASE_NOT_FOUND' } }],
      );
      expect((await cluster.run(job.get('progress'))) !== null).toBe(isLent);
      expect(await cluster.run(shop.get('session'))).not.toBeNull();
    },
  );

  test('a member that lags refuses to revoke a lent lease, but revokes one that copies its owner', async () => {
    const cluster = await begin({});
    pretendLeases(SCARCE_LEASES);
    const { leases } = cluster.leader!.node;
    const lagging = cluster.nodes.find((each) => each !== cluster.leader)!;
    lagging.pause();
    const { id } = await cluster.run(leases.grant({ ttlMs: DAY, forKey: true }));
    const copy = await cluster.run(leases.grant({ owner: (await cluster.run(leases.get(id))).owner }));
    const revoked = Promise.allSettled([id, copy.id].map((each) => lagging.node.leases.revoke(each)));
    lagging.resume();
    expect(await cluster.run(revoked)).toMatchObject([
      { reason: { code: 'ERR_INVALID_ARGUMENT' } },
      { status: 'fulfilled' },
    ]);
  });

  test.each([
    { featureLevel: LONG_LIFE_FEATURE_LEVEL - 1, leases: SCARCE_LEASES, count: 2 },
    { featureLevel: LONG_LIFE_FEATURE_LEVEL, leases: SCARCE_LEASES - 1, count: 2 },
    { featureLevel: LONG_LIFE_FEATURE_LEVEL, leases: SCARCE_LEASES, count: 1 },
  ])(
    'at level $featureLevel with $leases leases, two idempotency keys take $count, and can be repeated in a full table',
    async ({ featureLevel, leases, count }) => {
      const cluster = await begin({ platform: (_, platform) => ({ ...platform, featureLevel }) });
      const grant = async (name: string, key: string, forKey?: true): Promise<string> =>
        (await cluster.run(cluster.node(name).node.leases.grant({ ttlMs: DAY, forKey, once: { key } }))).id;
      pretendLeases(leases);
      const ids = [await grant('n1', 'a', true), await grant('n1', 'b', true)];
      expect(new Set(ids).size).toBe(count);
      // All members must apply the grants before their tables look full.
      await cluster.advance(100);
      pretendLeases(MAX_LEASES);
      expect([await grant('n2', 'a', true), await grant('n3', 'b')]).toEqual(ids);
    },
  );
});

test('large leases that are due together expire in turns, and a lock does not wait for them', async () => {
  const cluster = await begin({ nodes: 1 });
  const { node } = cluster.node('n1');
  const ids: string[] = [];
  for (const hundreds of [50, 50, 1, 1]) {
    const { id: lease } = await cluster.run(node.leases.grant({ ttlMs: 10_000 }));
    ids.push(lease);
    for (let at = 0; at < hundreds; at++) {
      const puts = Array.from({ length: 100 }, (_, i) => ({ put: { key: `${lease}/${at}/${i}`, value: '', lease } }));
      await cluster.run(node.txn({ then: puts }));
    }
  }
  await cluster.run(node.locks.acquire('a', { lease: ids[3] }));
  await cluster.run(Promise.all(ids.map((id) => node.leases.renew(id))));
  const { revision } = node.head();
  await cluster.advance('11s');
  const left = [1, 2, 3].map(
    async (more) => (await node.list({ prefix: '', countOnly: true, revision: revision + more })).count,
  );
  expect(await cluster.run(Promise.all(left))).toEqual([5100, 100, 0]);
});

describe('checkpoints', () => {
  const leaseOf = (id: number): Lease => ({
    id: String(id),
    ttlMs: DAY,
    remainingMs: DAY,
    counter: 0,
    owner: null,
    ofLock: false,
  });

  /** Returns the time at which a lease of a day is due, if each commit takes a second. */
  function endUnderLeadersOf(termMs: number): number {
    const lessor = new Lessor();
    let lease = leaseOf(1);
    for (let now = 0; now < 2 * DAY; now += 5000) {
      if (now % termMs === 0) lessor.reset([lease], now);
      if (lessor.due(now, () => true).length > 0) return now;
      for (const { remainingMs } of lessor.checkpoints(now)) {
        lease = { ...leaseOf(1), remainingMs };
        lessor.alive(lease, now + 1000);
      }
    }
    return Infinity;
  }

  test('do not prolong a lease under one leader', () => {
    expect(endUnderLeadersOf(Infinity)).toBe(DAY);
  });

  test('let a lease end although the leader changes each hour', () => {
    const lateMs = endUnderLeadersOf(60 * MINUTE) - DAY;
    expect(lateMs).toBeGreaterThanOrEqual(0);
    expect(lateMs).toBeLessThan(24 * 5 * MINUTE);
  });

  test('reach all leases in turns, in commands of a bounded size', () => {
    const lessor = new Lessor();
    lessor.reset(
      Array.from({ length: 3 * MAX_BATCH }, (_, id) => leaseOf(id)),
      0,
    );
    const commands = [1, 2, 3].map(() => lessor.checkpoints(5 * MINUTE));
    expect(commands.map(({ length }) => length)).toEqual([MAX_BATCH, MAX_BATCH, MAX_BATCH]);
    expect(new Set(commands.flat().map(({ lease }) => lease)).size).toBe(3 * MAX_BATCH);
  });
});
