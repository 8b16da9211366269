/** The room of a full store at the present feature level, for the quota and for the heap alike. */
import { describe, expect, test } from 'vitest';

import { MAX_PART } from '../../src/kv/heap-room.ts';
import type { TxnStep } from '../../src/kv/types.ts';
import { FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { MAX_LEASES } from '../../src/machine/limits.ts';
import type { CommandResult, Operation } from '../../src/machine/types.ts';
import { Random } from '../../src/testing/random.ts';
import * as fc from '../support/property.ts';
import { TEST_SEED } from '../support/seed.ts';
import { Driver, put } from './harness.ts';

const MIB = 2 ** 20;
const DAY_MS = 86_400_000;
const FULL = { ok: false, code: 'ERR_QUOTA' };
const OVERLOADED = { ok: false, code: 'ERR_OVERLOADED' };
const RUNS = 'kit/s/shop/f/7/pay/';

interface Limit {
  readonly name: string;
  set(bytes: number): Operation;
  costOf(key: string, size: number): number;
  /** Returns the size at which growth with this share stops. */
  ceiling(bytes: number, share: number): number;
  liveBytes(d: Driver): number;
}

const QUOTA: Limit = {
  name: 'quota',
  set: (quotaBytes) => ({ type: 'settings', keepRevisions: null, keepMs: null, quotaBytes }),
  costOf: (key, size) => 64 + key.length + size,
  ceiling: (bytes, share) => bytes + share * 0.05 * bytes,
  liveBytes: (d) => d.machine.kv.liveBytes,
};
const HEAP: Limit = {
  name: 'heap',
  set: (bytes) => ({ type: 'heapLimit', bytes }),
  costOf: (key) => 136 + key.length,
  ceiling: (bytes, share) => (share === 0 ? Math.floor(0.95 * bytes) : bytes + share * 0.025 * bytes),
  liveBytes: (d) => d.machine.kv.heap.liveBytes,
};

function limited(limit: Limit, bytes: number): Driver {
  const d = new Driver();
  d.do({ type: 'upgrade', level: FEATURE_LEVEL });
  d.do(limit.set(bytes));
  return d;
}

const sized = (key: string, size = 0): TxnStep => ({ ...put(key, 'x'.repeat(size)) });
const deleteStep = (key: string): TxnStep => ({ type: 'delete', key, prev: false });
const txn = (...then: TxnStep[]): Operation & { type: 'txn' } => ({ type: 'txn', compare: [], then, otherwise: [] });
const numbered = (prefix: string, number: number): string => prefix + String(number).padStart(6, '0');
const sum = (numbers: Iterable<number>): number => [...numbers].reduce((total, each) => total + each, 0);
const grant = (ttlMs: number, owner: string | null): Operation => ({ type: 'leaseGrant', ttlMs, owner });

function ifExists(key: string, ...then: TxnStep[]): Operation {
  return { ...txn(...then), compare: [{ target: 'version', key, operator: '>', value: 0 }] };
}

/** Returns a transaction that a step of the run makes. */
function byStepOf(run: string, ...then: TxnStep[]): Operation {
  return { ...txn(...then), compare: [{ target: 'version', key: run, operator: '<', value: Number.MAX_SAFE_INTEGER }] };
}

/** Writes until the first refusal, and returns the number of writes. */
function fill(write: (number: number) => CommandResult): number {
  let number = 0;
  while (write(number).ok) if (++number > MAX_LEASES) throw new Error('no write is refused');
  return number;
}

/** Returns a function that makes transactions of the owner of the shard of `RUNS`. */
function joinAsOwner(d: Driver): (...then: TxnStep[]) => Operation {
  const unset = { shards: 64, address: null, appVersion: null, drainTimeoutMs: null };
  d.do({ type: 'shardsJoin', space: 'shop', ttlMs: 1000, weight: 1, name: 'a', ...unset });
  d.time += 60_000;
  d.do({ type: 'shardsBalance', term: d.term, spaces: ['shop'] });
  const owned = [{ space: 'shop', shard: 7, token: d.machine.coordinator.shards.table.token('shop', 7) }];
  return (...then) => ({ ...txn(...then), type: 'shardsTxn', owned });
}

describe.for([QUOTA, HEAP])('with a full $name', (limit) => {
  test('generated writes are refused exactly if the model says so, and history stays bounded', async () => {
    const key = fc
      .tuple(fc.constantFrom('a', '_', '_kvorum/', 'c'.repeat(90)), fc.nat(12))
      .map(([name, number]) => name + number);
    const write = fc.record({ key, size: fc.constantFrom(null, 0, 20, 60, 200) });
    const step = fc.oneof(
      { weight: 20, arbitrary: fc.uniqueArray(write, { minLength: 1, maxLength: 3, selector: (each) => each.key }) },
      { weight: 1, arbitrary: fc.integer({ min: 500, max: 5000 }) },
      { weight: 1, arbitrary: fc.constant('restart' as const) },
    );
    const property = fc.property(fc.array(step, { minLength: 60, maxLength: 120 }), (steps) => {
      let bytes = 3000;
      const [d, twin] = [limited(limit, bytes), limited(limit, bytes)];
      const model = new Map<string, number>();
      for (const each of steps) {
        if (each === 'restart') {
          d.restart();
        } else if (typeof each === 'number') {
          bytes = each;
          for (const one of [d, twin]) one.do(limit.set(bytes));
        } else {
          const puts = each.filter(({ size }) => size !== null);
          const created = puts.filter((one) => !model.has(one.key));
          const deleted = each.filter((one) => one.size === null && model.has(one.key));
          const added = sum(puts.map((one) => limit.costOf(one.key, one.size!)));
          const growth = added - sum(each.map((one) => model.get(one.key) ?? 0));
          const isOfCluster = (created.length > 0 ? created : puts).every((one) => one.key.startsWith('_kvorum/'));
          const ofOthers = created.length <= deleted.length ? 0.1 : 0;
          const fits = growth <= 0 || sum(model.values()) + growth <= limit.ceiling(bytes, isOfCluster ? 1 : ofOthers);

          const before = d.machine.kv.bytes;
          const operation = txn(
            ...each.map((one) => (one.size === null ? deleteStep(one.key) : sized(one.key, one.size))),
          );
          expect([d.do(operation).ok, twin.do(operation).ok]).toEqual([fits, fits]);
          for (const { key: name, size } of fits ? each : []) {
            if (size === null) model.delete(name);
            else model.set(name, limit.costOf(name, size));
          }
          if (limit === QUOTA && deleted.length === 0) {
            expect(d.machine.kv.bytes).toBeLessThanOrEqual(Math.max(before, bytes, sum(model.values()) + 0.02 * bytes));
          }
        }
        expect(limit.liveBytes(d)).toBe(sum(model.values()));
      }
      expect(d.machine.digest()).toBe(twin.machine.digest());
    });
    await fc.assert(property, { numRuns: 40 });
  });

  test('a key that a nested transaction deletes and puts again frees no room', () => {
    const d = limited(limit, 100_000);
    fill((number) => d.do(put(numbered('k/', number), '')));
    const nested = (key: string) => ({ ...put(key, ''), keepValue: false, keepLease: false });
    const last = d.machine.kv.keyCount - 1;
    const deletion = { type: 'delete', start: numbered('k/', last), end: null, prev: false } as const;
    const then = [deletion, nested(numbered('k/', last)), nested('n/000000')];
    expect(d.do({ type: 'nestedTxn', compare: [], then, otherwise: [] })).toMatchObject(FULL);
  });

  test('overwrites go on without end, and keep history for watches', () => {
    const d = limited(limit, 100_000);
    fill((number) => d.do(put(numbered('k/', number))));
    for (let round = 0; round < 3000; round++) expect(d.do(put('k/000000')).ok).toBe(true);
    expect(d.machine.kv.supersededVersions).toBeGreaterThan(20);
    expect(d.machine.kv.bytes).toBeLessThanOrEqual(102_100);
  });

  test('each kind of growth has room when those before it are refused, and has a bound itself', () => {
    const d = limited(limit, 2 * MIB);
    const byOwner = joinAsOwner(d);
    const [loop, parent, child] = [`${RUNS}loop/`, `${RUNS}parent/`, `${RUNS}c000000/`];
    const slot = (number: number): string => numbered(`${parent}~/call/slot/`, number);
    const startChild = (record: string): Operation => txn(sized(record), sized(`${record}m/+`));
    const ended = (number: number): string => `${numbered(`${RUNS}e`, number)}/`;
    for (const key of [loop, `${RUNS}plain/`, parent, `${parent}m/+`, slot(0), ended(0)]) d.do(put(key));
    d.do(put(`${RUNS}long/`, 'x'.repeat(50_000)));
    d.do(put(`${parent}s/`, 'x'.repeat(3900)));
    d.do(put(`${parent}s/large`, 'x'.repeat(20_000)));
    const kinds: Record<string, (number: number) => Operation> = {
      'a new key': (number) => put(numbered('k/', number)),
      'a long queue': (number) => ifExists(loop, sized(numbered(`${loop}m/`, number))),
      'a step': (number) => byOwner(sized(numbered(`${RUNS}plain/s/`, number))),
      'a timer of a longer run': (number) => byOwner(sized(numbered('kit/s/shop/w/7/0/pay/long/', number))),
      'a step of the run with that queue': (number) => byOwner(sized(numbered(`${loop}s/`, number))),
      'the start of a child': (number) => startChild(`${numbered(`${RUNS}c`, number)}/`),
      'a step of a child': (number) => byOwner(sized(numbered(`${child}s/`, number))),
      'a step of a parent with a longer journal': (number) => byOwner(sized(numbered(`${parent}s/`, number))),
      'an outcome, or the position of a subscriber': (number) =>
        number % 2 === 0
          ? ifExists(slot(0), sized(numbered(`${parent}~/call/outcome/`, number)))
          : byOwner(sized(numbered('kit/t/orders/c/'.padEnd(40, 'a'), number))),
      'the health of an instance': (number) => put(numbered('_kvorum/services/shop/', number)),
    };
    const counts = new Map<string, number>();
    for (const [kind, write] of Object.entries(kinds)) {
      counts.set(
        kind,
        fill((number) => d.do(write(number))),
      );
      expect(counts.get(kind), kind).toBeGreaterThan(kind === 'a long queue' ? 16 : 1);
      if (kind === 'a new key') {
        const others = [
          txn(sized(`${RUNS}new/`)),
          ifExists('k/000000', sized(`${loop}m/a`)),
          byOwner(sized('carts/000000')),
        ];
        for (const other of others) expect(d.do(other)).toMatchObject(FULL);
      }
      if (kind === 'a long queue') {
        const fanOut = Array.from({ length: 128 }, (_, at) => sized(slot(1 + at)));
        expect(d.do(ifExists(parent, sized(`${parent}m/first`))).ok).toBe(true);
        expect(d.do(ifExists(parent, sized(`${parent}m/second`)))).toMatchObject(FULL);
        const early = sized(`${RUNS}new/m/${'a'.repeat(20)}`);
        for (const other of [byOwner(...fanOut), byOwner(sized(`${RUNS}${'n'.repeat(20)}/`)), byOwner(early)]) {
          expect(d.do(other)).toMatchObject(FULL);
        }
      }
      if (kind === 'the start of a child') {
        const result = sized(`kit/s/shop/d/7/pay/${'e'.repeat(300)}`);
        expect(d.do(byOwner(sized(`${ended(0)}s/${'a'.repeat(300)}`)))).toMatchObject(FULL);
        const end = { ...byOwner(deleteStep(ended(0)), result, sized('kit/s/shop/input/7/pay/e')), compare: [] };
        expect(
          d.do({ ...end, compare: [{ target: 'version', key: ended(0), operator: '>', value: 0 }] } as Operation).ok,
        ).toBe(true);
      }
    }
    for (const [kind, write] of Object.entries(kinds)) expect(d.do(write(counts.get(kind)!)), kind).toMatchObject(FULL);
    expect(limit.liveBytes(d)).toBeLessThanOrEqual(
      limit.ceiling(2 * MIB, 1) + (limit === HEAP ? d.machine.kv.heap.otherBytes() : 0),
    );
  });

  test('runs whose steps write keys of their own all end, in any order of their writes', () => {
    for (let seed = TEST_SEED; seed < TEST_SEED + 3; seed++) {
      const random = new Random(seed);
      const d = limited(limit, (limit === HEAP ? 6 : 8) * MIB);
      const byOwner = joinAsOwner(d);
      // Each run alternates between a write of its step and an entry of its journal.
      const runs = Array.from({ length: 400 }, (_, at) => ({ key: `${RUNS}${at}/`, left: 2 * random.between(1, 4) }));
      for (const { key } of [...runs, { key: `${RUNS}loop/` }]) d.do(put(key));
      fill((number) => d.do(put(numbered('k/'.padEnd(1000, 'k'), number))));
      fill((number) => d.do(ifExists(`${RUNS}loop/`, sized(numbered(`${RUNS}loop/m/`, number)))));
      expect(d.do(byStepOf(`${RUNS}ended/`, sized('booked/by an ended run'.padEnd(100))))).toMatchObject(FULL);
      expect(d.do(byStepOf(`${RUNS}loop/m/000000`, sized('booked/by no run'.padEnd(100))))).toMatchObject(FULL);
      const operationOf = ({ key, left }: (typeof runs)[number]): Operation => {
        const booked = `booked/${key.slice(RUNS.length)}`;
        if (left % 2 === 1) return byOwner(sized(`${key}s/${left}`, 10));
        if (left > 0) return byStepOf(key, sized(booked + left, random.pick([0, 300])));
        // The records of the steps expire, which the end stands for here.
        return byOwner(...[key, booked].map((start): TxnStep => ({ type: 'deleteRange', start, end: `${start}~` })));
      };
      let refusals = 0;
      for (let open = runs; open.length > 0; open = open.filter(({ left }) => left >= 0)) {
        const shuffled = open.map((run) => ({ run, at: random.float() })).toSorted((a, b) => a.at - b.at);
        const written = shuffled.filter(({ run }) => d.do(operationOf(run)).ok);
        for (const { run } of written) run.left--;
        refusals += open.length - written.length;
        expect(written.length, `seed ${seed}`).toBeGreaterThan(0);
      }
      expect(refusals).toBeGreaterThan(0);
    }
  });

  test('runs that together need more than the reserve all end, in any order of their writes', () => {
    for (let seed = TEST_SEED; seed < TEST_SEED + 3; seed++) {
      const random = new Random(seed);
      const d = limited(limit, (limit === HEAP ? 4 : 2) * MIB);
      const byOwner = joinAsOwner(d);
      const runs = Array.from({ length: 150 }, (_, at) => ({ key: `${RUNS}${at}/`, steps: random.between(1, 10) }));
      for (const { key } of [...runs, { key: `${RUNS}loop/` }]) d.do(put(key));
      fill((number) => d.do(put(numbered('k/'.padEnd(1000, 'k'), number))));
      fill((number) => d.do(ifExists(`${RUNS}loop/`, sized(numbered(`${RUNS}loop/m/`, number)))));
      const stepOf = ({ key, steps }: (typeof runs)[number]): TxnStep => sized(`${key}s/${steps}`, 50);
      const write = (run: (typeof runs)[number]): boolean => {
        // The result is as large as the record was, so an end frees only the journal.
        const end = [
          { type: 'deleteRange', start: run.key, end: `${run.key}~` } as const,
          sized(run.key.replace('/f/', '/d/'), 1),
        ];
        const { ok } = d.do(run.steps === 0 ? byOwner(...end) : byOwner(stepOf(run)));
        if (ok) run.steps--;
        return ok;
      };
      for (let open = runs; open.length > 0; open = open.filter(({ steps }) => steps >= 0)) {
        const shuffled = open.map((run) => ({ run, at: random.float() })).toSorted((a, b) => a.at - b.at);
        // The kit lets runs share a commit, and repeats their writes one by one if it is refused.
        const batch = shuffled
          .map(({ run }) => run)
          .filter(({ steps }) => steps > 0)
          .slice(0, random.between(2, 40));
        if (batch.length > 0 && d.do(byOwner(...batch.map(stepOf))).ok) for (const run of batch) run.steps--;
        expect(shuffled.filter(({ run }) => write(run)).length, `seed ${seed}`).toBeGreaterThan(0);
      }
    }
  });
});

test('a large overwrite drops as much history beyond the quota as it adds', () => {
  const d = limited(QUOTA, MIB);
  const large = put('large', 'x'.repeat(100_000));
  d.do(large);
  fill((number) => d.do(put(numbered('k/', number))));
  d.do({ type: 'deleteRange', start: 'k/', end: 'k0' });
  const { bytes } = d.machine.kv;
  expect([bytes > MIB, d.do(large).ok, d.machine.kv.bytes <= bytes]).toEqual([true, true, true]);
});

describe('sessions and locks', () => {
  const SESSION = grant(60_000, '"app"');

  test.for([
    { ttlMs: DAY_MS, owner: null },
    { ttlMs: DAY_MS, owner: '"cache"' },
    { ttlMs: 60_000, owner: null },
  ])('have bounded room in a heap that is full of other leases (%o) and counters', ({ ttlMs, owner }) => {
    const d = limited(HEAP, MIB);
    fill(() => d.do(grant(ttlMs, owner)));
    fill((number) => d.do({ type: 'counterAdd', name: `c${number}`, delta: 1 }));
    // The session of a client without an owner has only the reserve.
    expect(d.do(grant(60_000, null)).ok).toBe(ttlMs === DAY_MS);
    fill((number) => d.do(put(numbered('_kvorum/', number))));
    d.do(HEAP.set(900_000));
    expect(d.do(grant(DAY_MS, '"kit/s/shop/d/"')).ok).toBe(true);
    const session = d.grant(60_000, '"app"');
    expect(d.acquire('own lease').ok).toBe(true);
    const counts = [fill((number) => d.acquire(`lock-${number}`, { lease: session })), fill(() => d.do(SESSION))];
    expect(counts.map((count) => count >= 10 && count < 20)).toEqual([true, true]);
    d.restart();
    expect(d.do(SESSION)).toMatchObject(OVERLOADED);
    d.expire(session);
    expect(d.do(SESSION).ok).toBe(true);
  });

  test('have bounded room when the number of leases is at its limit', () => {
    const d = limited(HEAP, 0);
    expect(fill(() => d.do(grant(DAY_MS, null)))).toBe(MAX_LEASES);
    expect(d.acquire('door').ok).toBe(true);
    const sessions = fill(() => d.do(SESSION));
    expect(sessions > 10_000 && sessions < 25_000).toBe(true);
  });

  test('counters, leases and idempotency keys leave the reserve to open runs', () => {
    const d = limited(HEAP, 4 * MIB);
    d.do(put(`${RUNS}1/`));
    fill((number) => d.do(put(numbered('k/', number))));
    fill((number) => d.do({ type: 'counterAdd', name: `c${number}`, delta: 1 }));
    fill(() => d.do(grant(DAY_MS, null)));
    fill((number) => d.do(put('k/000000'), { key: `key-${number}` }));
    expect(d.do(ifExists(`${RUNS}1/`, sized(`${RUNS}1/m/a`))).ok).toBe(true);
    fill((number) => d.do(put(numbered('_kvorum/', number))));
    expect(HEAP.liveBytes(d)).toBeLessThanOrEqual(MAX_PART * 4 * MIB);
  });
});
