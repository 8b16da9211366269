import { expect, test } from 'vitest';

import { MAX_PAGE, MAX_TXN_OPERATIONS } from '../../../src/api/limits.ts';
import { MAX_WORK } from '../../../src/kv/nested/draft.ts';
import { DEFAULT_QUOTA_BYTES } from '../../../src/kv/settings.ts';
import { MAX_TXN_ANSWER_BYTES } from '../../../src/kv/txn.ts';
import { DEFAULT_LIMITS } from '../../../src/node/options/options.ts';
import { TEST_SEED } from '../../support/seed.ts';
import { generateLoad, writtenBytes, type LoadOptions } from './generator.ts';
import { ALL_KINDS, APIS, batchesOf, bytesOf, namesOf, partOf, STOPPED_MEMBER } from './steps.ts';
import type { Action, ApiName, Keys, Operation, Round } from './steps.ts';

const MIB = 2 ** 20;
const ROUNDS = 400;

function roundsOf(options: Partial<LoadOptions> = {}): Round[] {
  const { rounds } = generateLoad({ seed: TEST_SEED, ...options });
  return Array.from({ length: ROUNDS }, () => rounds.next().value);
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);
const actionsOf = (round: Round): Action[] => round.flatMap(({ actions }) => actions);

/** Examined keys, as docs/internals/limits.md counts them. A sort visits each key twice. */
function workOf(operation: Operation): number {
  const { count, valueBytes } = operation.keys;
  const isSorted = operation.type === 'range' && operation.sort !== undefined;
  const readsValues = operation.type === 'keep' || (operation.type === 'range' && operation.sort === 'value');
  return count * ((isSorted ? 2 : 1) + (readsValues ? 16 + Math.floor(valueBytes / 64) : 0));
}

function answerBytesOf(operation: Operation): number {
  if (operation.type === 'range') return bytesOf(partOf(operation.keys, 0, operation.limit));
  return operation.type === 'get' ? bytesOf(operation.keys) : 0;
}

function checkTransaction(operations: readonly Operation[], api: ApiName): void {
  const counts = operations.map(({ type, keys }) => (type === 'range' || type === 'compare' ? 1 : keys.count));
  expect(sum(counts)).toBeLessThanOrEqual(MAX_TXN_OPERATIONS);
  expect(sum(operations.map(workOf))).toBeLessThanOrEqual(MAX_WORK);
  expect(sum(operations.map(answerBytesOf))).toBeLessThanOrEqual(MAX_TXN_ANSWER_BYTES);
  expect(sum(operations.map(({ type, keys }) => (type === 'put' ? bytesOf(keys) : 0)))).toBeLessThanOrEqual(MIB);
  if (api !== 'http') return;
  expect(operations.filter((one) => one.type === 'keep' || one.type === 'compare' || 'sort' in one)).toEqual([]);
  expect(sum(operations.map((one) => (one.type === 'range' ? one.limit : 0)))).toBeLessThanOrEqual(MAX_PAGE);
}

test('a seed decides all steps', () => {
  expect(roundsOf()).toEqual(roundsOf());
  expect(roundsOf({ seed: TEST_SEED + 1 })).not.toEqual(roundsOf());
});

test.each([1, 0.02])('at scale %d, each call is within the limits', (scale) => {
  for (const { api, actions } of roundsOf({ scale }).flat()) {
    for (const action of actions) {
      if ('keys' in action) expect(action.keys.valueBytes).toBeLessThanOrEqual(DEFAULT_LIMITS.maxValueBytes);
      if (action.type === 'transactions') checkTransaction(action.operations, api);
      if (action.type === 'fill') checkTransaction([{ type: 'put', keys: batchesOf(action.keys)[0]! }], api);
      if (action.type === 'puts') expect(bytesOf(action.keys)).toBeLessThan(DEFAULT_LIMITS.maxUncommittedBytes);
      if (action.type !== 'ranges' && action.type !== 'idle') continue;
      expect(bytesOf(action.keys)).toBeLessThanOrEqual(512 * MIB);
      expect(action.calls * bytesOf(action.keys)).toBeLessThanOrEqual(1024 * MIB);
    }
  }
});

test('the store has at most 200,000 keys and 400 MiB, and its history stays within the quota', () => {
  const sets = new Map<string, Keys>(generateLoad({ seed: TEST_SEED }).stored.map((keys) => [keys.prefix, keys]));
  let [historyBytes, mostHistoryBytes] = [0, 0];
  for (const round of roundsOf()) {
    for (const action of actionsOf(round)) {
      historyBytes += writtenBytes(action);
      if (action.type !== 'fill' && action.type !== 'puts' && action.type !== 'lease') continue;
      if (action.keys.count > (sets.get(action.keys.prefix)?.count ?? 0)) sets.set(action.keys.prefix, action.keys);
    }
    mostHistoryBytes = Math.max(mostHistoryBytes, historyBytes);
    if (actionsOf(round).every(({ type }) => type === 'compact')) historyBytes = 0;
  }
  const storedBytes = sum([...sets.values()].map(bytesOf));
  expect(sum([...sets.values()].map(({ count }) => count))).toBeLessThanOrEqual(200_000);
  expect(storedBytes).toBeLessThanOrEqual(400 * MIB);
  expect(storedBytes + mostHistoryBytes).toBeLessThan(DEFAULT_QUOTA_BYTES);
});

test('each kind runs at the leader and at a follower, through each API that offers it', () => {
  const steps = roundsOf().flat();
  for (const kind of ALL_KINDS) {
    const own = steps.filter((step) => step.kind === kind);
    const apis = kind === 'sorting' || kind === 'keeping' ? ['grpc', 'gateway'] : APIS;
    expect(new Set(own.map(({ api }) => api)), kind).toEqual(new Set(apis));
    expect(new Set(own.map(({ member }) => member === 0)).size, kind).toBe(2);
  }
});

test('a stopped follower gets no calls, and misses more than the log only to get a snapshot', () => {
  const stops = roundsOf().filter((round) => actionsOf(round).some(({ type }) => type === 'stop'));
  expect(stops.length).toBeGreaterThan(0);
  for (const round of stops) {
    expect(round.map(({ member }) => member)).not.toContain(STOPPED_MEMBER);
    const [restart, ...others] = actionsOf(round).filter((action) => action.type === 'restart');
    expect(others).toEqual([]);
    // A transaction that keeps values has a small entry.
    const logged = actionsOf(round).filter(({ type }) => type !== 'transactions');
    expect(sum(logged.map(writtenBytes)) > DEFAULT_LIMITS.logKeepBytes).toBe(restart?.from === 'snapshot');
  }
});

test('chosen kinds run alone, but for the compactions that they need', () => {
  const steps = roundsOf({ kinds: ['puts', 'ranges'] }).flat();
  expect(new Set(steps.map(({ kind }) => kind))).toEqual(new Set(['puts', 'ranges', 'compaction']));
});

test('each kind stores the keys that it reads, and no others', () => {
  for (const kind of ALL_KINDS) {
    const read = roundsOf({ kinds: [kind] })
      .flatMap(actionsOf)
      .flatMap((action) => {
        if (action.type !== 'transactions') return action.type === 'ranges' || action.type === 'idle' ? [action] : [];
        return action.operations.filter(({ type }) => type !== 'put').map(({ keys }) => ({ keys }));
      });
    const { stored } = generateLoad({ seed: TEST_SEED, kinds: [kind] });
    expect(new Set(stored.map(({ prefix }) => prefix)), kind).toEqual(new Set(read.map(({ keys }) => keys.prefix)));
  }
});

test('the batches of a fill have each key once', () => {
  const keys = { prefix: 'a/', first: 5, count: 1000, valueBytes: 10_000 };
  expect(batchesOf(keys).flatMap(namesOf)).toEqual(namesOf(keys));
});

test('a scale or a choice of kinds that makes no load is refused', () => {
  for (const scale of [0, 2, Number.NaN]) expect(() => generateLoad({ seed: 1, scale })).toThrow(/scale/);
  expect(() => generateLoad({ seed: 1, kinds: [] })).toThrow(/kind/);
});
