/** A state that continues in another cluster: no number is given twice, and all leases end. */
import { describe, expect, it } from 'vitest';
import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { numberAt, reusableIdOf, shardNumberOf } from '../../src/machine/first-number.ts';
import type { Machine } from '../../src/machine/machine.ts';
import type { Space } from '../../src/shard/space.ts';
import { MemoryView } from '../support/kv/memory-view.ts';
import * as fc from '../support/property.ts';
import { Driver, configuration, put, start } from './harness.ts';
import { RandomLog, stepArbitrary } from './random-log.ts';
import { Rules } from './rules.ts';

const NOW = Date.UTC(2026, 5, 1);
const HOUR = 3_600_000;

function enter(
  machine: Machine,
  timeMs: number,
  above = numberAt(timeMs),
  committedRevision = machine.revision,
): number {
  const next = { above, committedRevision, timeMs, featureLevel: FEATURE_LEVEL, configuration: configuration() };
  const ended = machine.enterCluster(next);
  machine.takeEffects();
  return ended;
}

/** Cluster with the current feature level. */
function cluster(): Driver {
  const d = new Driver();
  d.time = 0;
  d.do({ type: 'upgrade', level: FEATURE_LEVEL });
  d.time = NOW;
  return d;
}

/** All numbers that the cluster has given, by kind. A lease id that a caller chose is none. */
function numbersOf({ kv, coordinator }: Machine): Record<'revision' | 'lease' | 'lock' | 'shard', number[]> {
  const { leases, locks, shards } = coordinator;
  const names = locks.names('', null, 1000);
  const spaces = shards.table.names().map((name) => shards.table.get(name) as Space);
  return {
    revision: [kv.revision],
    lease: [...leases.all()].flatMap(({ id }) => {
      const number = Number(coordinator.hasUniqueLease(id) ? id : BigInt(id) - BigInt(reusableIdOf(0)));
      return Number.isSafeInteger(number) ? [number] : [];
    }),
    lock: names.flatMap((name) => [
      ...(locks.get(name)?.holders ?? []).flatMap(({ token, waitId }) => [token, waitId]),
      ...locks.queue(name).map(({ waitId }) => waitId),
    ]),
    shard: spaces.flatMap(({ record, shards: all }) => [record.version, ...all.map(({ token }) => token)]),
  };
}

describe('a state that continues in another cluster', () => {
  it('gives no number that the old cluster gives after the snapshot, at any time', async () => {
    await fc.assert(
      fc.property(
        fc.array(stepArbitrary, { maxLength: 80 }),
        fc.array(stepArbitrary, { maxLength: 40 }),
        fc.array(stepArbitrary, { minLength: 1, maxLength: 40 }),
        (before, inOld, inNew) => {
          const log = new RandomLog();
          const view = new MemoryView();
          const old = start(view);
          const largest = { revision: 0, lease: 0, lock: 0, shard: 0 };
          const run = (machine: Machine, from: RandomLog, steps: typeof before, rules: Rules): void => {
            for (const step of steps) {
              const made = from.next(step, machine);
              rules.check(made, machine.apply(made), machine);
              machine.takeEffects();
            }
          };
          const oldRules = new Rules();
          run(old, log, before, oldRules);
          old.writeMeta();
          const saved = view.copy();
          for (const step of inOld) {
            run(old, log, [step], oldRules);
            for (const [kind, numbers] of Object.entries(numbersOf(old)) as [keyof typeof largest, number[]][]) {
              largest[kind] = Math.max(largest[kind], ...numbers);
            }
          }

          const restored = start(saved);
          const restoredAt = Math.max(old.time, NOW) + HOUR;
          enter(restored, restoredAt);
          expect(restored.coordinator.leaseCount).toBe(0);
          const next = new RandomLog(restored, restoredAt);
          const first = restored.revision;
          const rules = new Rules();
          for (const step of inNew) {
            run(restored, next, [step], rules);
            const { revision, lease, lock, shard } = numbersOf(restored);
            for (const number of revision) if (number > first) expect(number).toBeGreaterThan(largest.revision);
            for (const number of lease) expect(number).toBeGreaterThan(largest.lease);
            for (const number of lock) expect(number).toBeGreaterThan(largest.lock);
            for (const number of shard) {
              if (number > restoredAt * 1000) expect(number).toBeGreaterThan(largest.shard);
            }
          }
          restored.writeMeta();
          expect(start(saved).digest()).toBe(restored.digest());
        },
      ),
      { numRuns: 60 },
    );
  });

  it('ends all leases with their keys, locks and waits; other keys stay', () => {
    const d = cluster();
    const lease = d.grant();
    d.do(put('leased', 'v', lease));
    d.do(put('kept'));
    const { token } = d.hold('orders', { delayMs: 5000 });
    const { waitId } = d.wait('orders');
    expect(enter(d.machine, NOW + HOUR)).toBe(3);
    expect(d.machine.kv.get('leased')).toBeNull();
    expect(d.machine.kv.get('kept')).not.toBeNull();
    expect(d.locks.get('orders')).toMatchObject({ holders: [], lockDelayUntil: NOW + HOUR + 5000 });
    expect(d.locks.queue('orders')).toEqual([]);
    d.time = NOW + HOUR + 5000;
    expect(d.hold('orders').token).toBeGreaterThan(Math.max(token, waitId));
  });

  it('continues at the clock, and counts all earlier revisions as compacted', () => {
    const d = cluster();
    for (const value of ['1', '2', '3']) d.do(put('a', value));
    enter(d.machine, NOW + HOUR);
    const first = numberAt(NOW + HOUR);
    expect(d.machine.revision).toBe(first);
    expect(d.machine.kv.supersededVersions).toBe(0);
    expect(() => d.machine.kv.changes(3)).toThrow(expect.objectContaining({ code: 'ERR_COMPACTED' }));
    expect(() => d.machine.kv.changes(first)).toThrow(expect.objectContaining({ code: 'ERR_COMPACTED' }));
    expect(d.do(put('a', '4'))).toMatchObject({ ok: true, revision: first + 1, created: false });
    expect(d.machine.kv.changes(first + 1)).toHaveLength(1);
    d.restart();
    expect(d.machine.kv.get('a')).toMatchObject({ createRevision: 2, modRevision: first + 1, version: 4 });
    expect(d.do(put('a', '5'))).toMatchObject({ revision: first + 2 });
  });

  it('gives new revisions to keys whose present ones the old cluster may have given to other values', () => {
    const d = cluster();
    for (const key of ['kept', 'changed', 'deleted']) d.do(put(key, 'committed'));
    const committed = d.machine.revision;
    d.do(put('changed', 'replayed'));
    d.do(put('created', 'replayed'));
    d.do({ type: 'delete', key: 'deleted', prev: false, condition: null });
    const first = numberAt(NOW + HOUR);
    enter(d.machine, NOW + HOUR, first, committed);
    d.restart();
    const { kv } = d.machine;
    expect(kv.get('kept')).toMatchObject({ createRevision: 2, modRevision: 2 });
    expect(kv.get('deleted')).toBeNull();
    const changed = kv.get('changed')!;
    const created = kv.get('created')!;
    expect(changed).toMatchObject({ createRevision: 3, value: new TextEncoder().encode('replayed') });
    expect(Math.min(changed.modRevision, created.modRevision, created.createRevision)).toBeGreaterThan(first);
    expect(kv.revision).toBe(Math.max(changed.modRevision, created.modRevision));
  });

  it('gives larger tokens of shards too, with a clock that is behind', () => {
    const d = cluster();
    const above = numberAt(NOW) + 10 ** 12;
    enter(d.machine, NOW - HOUR, above);
    d.restart();
    const settings = { drainTimeoutMs: null, stabilizationMs: null, maxMovingRatio: null, paused: null };
    d.do({ type: 'shardsCreate', space: 's', shards: 64, ...settings });
    expect(numbersOf(d.machine).shard[0]).toBeGreaterThan(shardNumberOf(above));
  });

  it('keeps idempotency keys and counters', () => {
    const d = cluster();
    const once = { key: 'order 7' };
    const first = d.do({ type: 'counterAdd', name: 'c', delta: 2 }, once);
    enter(d.machine, NOW + 1000);
    d.time = NOW + 2000;
    expect(d.do({ type: 'counterAdd', name: 'c', delta: 2 }, once)).toEqual({ ...first, replayed: true });
    expect(d.machine.coordinator.counters.get('c')).toBe(2);
  });

  it('continues above a given number, with a clock that is behind', () => {
    const d = cluster();
    d.do(put('a'));
    const above = numberAt(NOW) + 10 ** 12;
    enter(d.machine, NOW - HOUR, above);
    expect(d.machine.time).toBe(NOW);
    expect(d.do(put('a'))).toMatchObject({ revision: above + 1 });
    expect(Number(d.grant())).toBeGreaterThan(above);
    expect(() => enter(d.machine, NOW, above)).toThrow('no number is given twice');
  });
});
