/** Long entries, long reads and large answers on simulated members, whose slices take time. */
import { afterEach, describe, expect, test } from 'vitest';

import type { KvorumError } from '../../../src/errors.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { ALL, put, range, txn } from '../../support/kv/steps.ts';
import { callsOf, watchedCluster, type WatchedCluster } from '../watched-cluster.ts';

const KEYS = 1280;
/** A slice deletes about 20 keys, so the deletion of all keys takes many turns. */
const SLICING = { stepWork: 64, sliceMs: 100 };
const LONG = { timeoutMs: 60_000 };

let world: WatchedCluster;
afterEach(() => world.cluster.close());

async function start(slicing = SLICING): Promise<WatchedCluster> {
  // Each turn continues an entry, so the ticks must not be more frequent than the slices.
  world = await watchedCluster(slicing, { timing: { tickMs: 100 }, limits: { maxOverlayBytes: 20_000 } });
  const { node } = world.members[0];
  for (let from = 0; from < KEYS; from += 128) {
    const then = Array.from({ length: 128 }, (_, at) => ({ put: { key: `k/${from + at}`, value: 'v' } }));
    await world.cluster.run(node.txn({ then }, LONG));
  }
  for (const member of world.members) await world.cluster.run(member.node.get('k/0', LONG));
  return world;
}

function countAt(member: SimNode, consistency: 'stale' | 'linearizable' = 'linearizable'): Promise<number> {
  return member.node.list({ prefix: 'k/', countOnly: true, consistency, ...LONG }).then(({ count }) => count);
}

function untilApplying(member: SimNode): Promise<void> {
  return world.cluster.until(() => world.replicaOf(member).machine.isApplying, 'an entry is applied in part');
}

describe('an entry that takes longer than an election timeout', () => {
  test.each([
    ['the leader', 0],
    ['a follower', 1],
  ] as const)('costs neither the leader nor a lock whose holder renews it at %s', async (_, at) => {
    const { cluster, members } = await start({ stepWork: 1, sliceMs: 200 });
    const [leader] = members;
    const { leases, locks, shards } = members[at].node;
    const { term } = leader.node.head();
    const lease = await cluster.run(leases.grant({ ttlMs: 1000 }));
    const { token } = await cluster.run(locks.acquire('held', { ttlMs: 1000 }));
    // The renewal of this lease is not answered early, and must not hold back the others.
    const instance = await cluster.run(shards.join('space', { name: 'i', shards: 64 }));
    await cluster.run(locks.get('held'));
    const startedAt = cluster.now;
    const deletion = leader.node.deleteRange({ prefix: 'k/' }, LONG);
    await untilApplying(leader);
    const soon = { timeoutMs: 300 };
    while (members.some((member) => world.replicaOf(member).machine.isApplying)) {
      leases.renew(instance.lease, soon).catch(() => undefined);
      const renewals = [leases.renew(lease.id, soon), locks.renew('held', { token }, soon)];
      expect(await cluster.run(Promise.all(renewals))).toMatchObject([{ ttlMs: 1000 }, { ttlMs: 1000 }]);
      await cluster.advance(200);
    }
    expect((await deletion).deleted).toBe(KEYS);
    // The longest election timeout, and twice the TTL.
    expect(cluster.now - startedAt).toBeGreaterThan(2000);
    expect(await cluster.run(locks.get('held'))).toMatchObject({ holders: [{ token }] });
    await cluster.run(leases.renew(lease.id));
    expect(leader.node.head().term).toBe(term);
  });

  test('confirms no renewal of a lock or a lease whose end waits behind it', async () => {
    const { cluster, members } = await start({ stepWork: 1, sliceMs: 100 });
    const { node } = members[0];
    const [kept, revoked] = await cluster.run(Promise.all([node.leases.grant(), node.leases.grant()]));
    const { token } = await cluster.run(node.locks.acquire('held', { lease: kept.id }));
    const deletion = node.deleteRange({ prefix: 'k/' }, LONG);
    await untilApplying(members[0]);
    const ends = [node.leases.revoke(revoked.id, LONG), node.locks.release('held', { token }, LONG)];
    await cluster.advance(10);
    const renewals = [node.leases.renew(revoked.id, LONG), node.locks.renew('held', { token }, LONG)];
    expect(await cluster.run(Promise.allSettled(renewals))).toMatchObject([
      { reason: { code: 'ERR_LEASE_NOT_FOUND' } },
      { reason: { code: 'ERR_LOCK_LOST' } },
    ]);
    await cluster.run(Promise.all([deletion, ...ends]));
  });

  test('is seen whole or not at all, also by stale reads and watches', async () => {
    const { cluster, members } = await start();
    const [leader] = members;
    const { revision } = leader.node.head();
    const deletion = leader.node.deleteRange({ prefix: 'k/' }, LONG);
    await untilApplying(leader);
    expect(leader.node.head().revision).toBe(revision);
    const watch = await cluster.run(leader.node.watch({ prefix: 'k/', from: revision + 1 }));
    const first = watch.next();
    expect(await cluster.run(Promise.all([countAt(leader, 'stale'), countAt(leader)]))).toEqual([0, 0]);
    expect((await cluster.run(first)).value.events).toHaveLength(KEYS);
    await cluster.run(deletion);
  });

  test.each([
    ['is applied', null],
    ['is copied for its flush', 100],
    ['is on disk', 10_000],
  ])('survives a crash of all members while it %s', async (_, afterMs) => {
    const { cluster, members } = await start();
    const deletion = members[0].node.deleteRange({ prefix: 'k/' }, LONG).catch(() => null);
    await untilApplying(members[0]);
    if (afterMs !== null) {
      await cluster.run(deletion);
      await cluster.advance(afterMs);
    }
    for (const member of members) member.crash();
    await cluster.run(Promise.all(members.map((member) => member.start())));
    expect(await cluster.run(Promise.all(members.map((member) => countAt(member))))).toEqual([0, 0, 0]);
    expect(new Set(members.map((member) => world.replicaOf(member).machine.kv.state.digest.join())).size).toBe(1);
  });
});

test('a read that takes many turns sees none of the writes that are committed meanwhile', async () => {
  const { cluster, members } = await start({ stepWork: 1, sliceMs: 100 });
  const [{ node }] = members;
  const steps = [range(ALL), range(ALL, { countOnly: true })];
  const reading = callsOf(members[0]).nestedTxn(txn(steps), { consistency: 'stale', ...LONG });
  await cluster.advance(100);
  const [{ responses }] = await cluster.run(Promise.all([reading, node.put('k/new', 'v', LONG)]));
  expect(responses).toMatchObject([{ count: KEYS }, { count: KEYS }]);
});

describe.each([
  ['the leader', 0],
  ['a follower', 1],
] as const)('at %s', (_, at) => {
  const newest = range(ALL, { sortTarget: 'modRevision', sortOrder: 'descend', limit: 1 });

  test.each([
    ['writes', [put('own'), newest]],
    ['reads', [newest]],
  ])('a renewal and a small write overtake a backlog of heavy %s', async (__, steps) => {
    const { cluster, members } = await start({ stepWork: 1024, sliceMs: 1 });
    const calls = callsOf(members[at]);
    const lease = await cluster.run(calls.leases.grant());
    let finished = 0;
    const heavy = Array.from({ length: 80 }, () => calls.nestedTxn(txn(steps), LONG).then(() => finished++));
    await cluster.until(() => finished > 0, 'the backlog has begun');
    await cluster.run(Promise.all([calls.leases.renew(lease.id), calls.put('small', 'v')]));
    expect(finished).toBeLessThan(50);
    await cluster.run(Promise.all(heavy));
    expect(world.most.turnWork).toBeLessThan(4 * 16 * 1024);
  });

  test('large answers wait for memory until their deadline, and small calls pass', async () => {
    const { cluster, members } = await start({ stepWork: 1024, sliceMs: 1 });
    const { node } = members[at];
    await cluster.run(node.put('large', 'x'.repeat(17_000)));
    await cluster.run(node.get('large'));
    const budget = world.budgetOf(members[at]);
    const hold = budget.hold(budget.capacity);
    const large = (timeoutMs: number): Promise<unknown>[] => [
      node.get('large', { timeoutMs }),
      node.list({ prefix: 'k/', timeoutMs }),
      node.txn(
        { then: [{ put: { key: 'tried', value: String(timeoutMs) } }, { get: { key: 'large' } }] },
        { timeoutMs },
      ),
    ];
    const refused = await cluster.run(Promise.allSettled(large(500)));
    expect(refused).toMatchObject(refused.map(() => ({ reason: { code: 'ERR_OVERLOADED', outcome: 'none' } })));
    let isAnswered = false;
    const waiting = large(60_000).map((call) => call.then(() => (isAnswered = true)));
    await cluster.run(node.put('small', 'v'));
    expect((await cluster.run(node.get('tried'))).entry).toBeNull();
    expect(isAnswered).toBe(false);
    hold.release();
    await cluster.run(Promise.all(waiting));
  });
});

test('a long read sees one state while writes arrive', async () => {
  const { cluster, members } = await start({ stepWork: 16, sliceMs: 1 });
  const calls = callsOf(members[0]);
  const both = txn([range(ALL, { keysOnly: true }), range(ALL, { keysOnly: true })]);
  const reads = Array.from({ length: 4 }, () => calls.nestedTxn(both, LONG));
  for (let at = 0; at < 10; at++) await cluster.run(calls.put(`k/new${at}`, 'v', LONG));
  for (const { revision, responses } of await cluster.run(Promise.all(reads))) {
    expect(responses[0]).toEqual(responses[1]);
    expect(responses[0]).toMatchObject({ revision });
  }
});

test('an answer that has outgrown its estimate is dropped while the memory is overrun', async () => {
  const { cluster, members } = await start({ stepWork: 1024, sliceMs: 1 });
  const { node } = members[0];
  const budget = world.budgetOf(members[0]);
  budget.hold(2 * budget.capacity);
  const calls = [node.put('grows', 'x'.repeat(17_000)), node.put('grows', 'last', { prev: true })];
  const [, second] = await cluster.run(Promise.allSettled(calls));
  expect(second).toMatchObject({ reason: { code: 'ERR_TIMEOUT', outcome: 'unknown' } });
  expect((await cluster.run(node.get('grows'))).entry?.value).toHaveLength(4);
});

test('a member warns once if its keys outgrow its budget', async () => {
  const { cluster, members } = await start({ stepWork: 1024, sliceMs: 1 });
  const [member] = members;
  const warnings: string[] = [];
  const logger = {
    debug() {},
    info() {},
    error() {},
    warn: (_: object, message: string) => void warnings.push(message),
  };
  member.options = { ...member.options, logger };
  member.crash();
  await cluster.run(member.start());
  const budget = world.budgetOf(member);
  budget.countStored(() => budget.bytes);
  await cluster.advance(2000);
  expect(warnings.filter((message) => message.includes('outgrown the memory budget'))).toHaveLength(1);
});

test('writes with large answers do not wait for the memory that they take themselves', async () => {
  const { cluster, members } = await start({ stepWork: 1024, sliceMs: 1 });
  const { node } = members[0];
  const value = 'x'.repeat(17_000);
  await cluster.run(node.put('large', value));
  const budget = world.budgetOf(members[0]);
  budget.hold(budget.capacity - 100_000);
  const answers = await cluster.run(
    Promise.all(Array.from({ length: 10 }, () => node.put('large', value, { prev: true }))),
  );
  expect(answers.map(({ prev }) => prev?.value.length)).toEqual(answers.map(() => value.length));
});

test.each([
  ['all disks pause', [0, 1, 2]],
  ['the disks of both followers pause', [1, 2]],
])('a short lease whose holder renews it lasts while %s', async (_, paused) => {
  const slow = new Set<string>();
  world = await watchedCluster(SLICING, { writeMs: (name) => (slow.has(name) ? 6000 : 0.3) });
  const { cluster, members } = world;
  const { node } = members[0];
  const { id } = await cluster.run(node.leases.grant({ ttlMs: 1000 }));
  await cluster.advance(300);
  for (const at of paused) slow.add(members[at]!.name);
  const write = node.put('waits', 'v', LONG);
  await cluster.advance(30);
  slow.clear();
  const codes = new Set<unknown>();
  for (let round = 0; round < 25; round++) {
    node.leases.renew(id, { timeoutMs: 200 }).catch((error: KvorumError) => codes.add(error.code));
    await cluster.advance(300);
  }
  await cluster.run(write);
  expect([...codes]).toEqual(['ERR_NO_LEADER']);
  expect(await cluster.run(node.leases.renew(id))).toMatchObject({ id });
});

test('a follower that lags confirms the renewal of a lock, but not of one that was released', async () => {
  const { cluster, members } = await start({ stepWork: 1024, sliceMs: 1 });
  const [leader, { node }] = members;
  const lease = (await cluster.run(node.leases.grant())).id;
  const acquire = (name: string) => node.locks.acquire(name, { lease });
  const [held, released] = await cluster.run(Promise.all([acquire('held'), acquire('released')]));
  await cluster.run(node.locks.get('held'));
  const { machine } = world.replicaOf(members[1]);
  const applyInSteps = machine.applyInSteps.bind(machine);
  let isLagging = true;
  machine.applyInSteps = function* (entry) {
    for (; isLagging; yield) machine.kv.meter.total += 1024;
    return yield* applyInSteps(entry);
  };
  await cluster.run(leader.node.locks.release('released', { token: released.token }));
  await cluster.run(node.locks.renew('held', { token: held.token }, { timeoutMs: 500 }));
  const late = node.locks.renew('released', { token: released.token }, { timeoutMs: 500 });
  await expect(cluster.run(late)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
  isLagging = false;
});
