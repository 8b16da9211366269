/** The checks of the order service find each kind of fault, and nothing in a correct run. */
import { expect, test } from 'vitest';

import { compareCalls, findLateWrites, findLostUpdates, findOverlaps, gapsOf } from './checks.ts';
import type { StoredOrders } from './order-store.ts';
import type { CallRecord, LogRow, Ownership } from './records.ts';

const owned = (worker: string, token: number, firstUs: number, lastUs: number, shard = 17): Ownership => ({
  worker,
  shard,
  token,
  firstUs,
  lastUs,
});

type Row = Pick<LogRow, 'token'> & Partial<LogRow>;
const claim = (token: number): Row => ({ token });
const write = (token: number, amount: number, balance: number, call: string | null = null): Row => ({
  token,
  amount,
  balance,
  call,
  worker: `worker-${token}`,
  name: '42',
});

function stored(rows: readonly Row[], balance: number): StoredOrders {
  const empty = { shard: 17, worker: null, name: null, amount: null, balance: null, call: null };
  return {
    database: 'SQLite',
    log: rows.map((row, index) => ({ ...empty, ...row, position: index + 1 })),
    balances: new Map([['42', balance]]),
  };
}

function answered(id: string, outcome: CallRecord['outcome'], balance: number | null = null): CallRecord {
  return { id, name: '42', outcome, balance, startUs: 0, endUs: 1, reason: null };
}

test('owners one after the other are correct, and two at the same time are not', () => {
  const first = owned('worker-1', 1, 100, 200);
  expect(findOverlaps([owned('worker-2', 2, 201, 300), first, owned('worker-3', 3, 150, 250, 18)])).toEqual([]);
  expect(findOverlaps([first, owned('worker-2', 2, 199, 300)])).toEqual([
    'shard 17: worker-1 passed guard() with token 1 0.000 s after worker-2 with token 2',
  ]);
  expect(findOverlaps([owned('worker-1', 1, 100, 900), owned('worker-2', 2, 901, 950), owned('worker-3', 3, 800, 990)]))
    .toHaveLength(1); // prettier-ignore
});

test('a token that is granted later must be larger', () => {
  expect(findOverlaps([owned('worker-1', 5, 100, 200), owned('worker-2', 4, 300, 400)])).toHaveLength(1);
  expect(findOverlaps([owned('worker-1', 5, 100, 200), owned('worker-2', 5, 300, 400)])).toEqual([
    'shard 17: token 5 was granted twice',
  ]);
});

test('a write of an earlier owner after the next claim is found, and so is the lost update', () => {
  const correct = stored([claim(1), write(1, 5, 5), claim(1), claim(2), write(2, 1, 6)], 6);
  expect([...findLateWrites(correct), ...findLostUpdates(correct)]).toEqual([]);
  const late = stored([claim(1), write(1, 5, 5), claim(2), write(1, 3, 8), write(2, 1, 6)], 6);
  expect(findLateWrites(late)).toEqual([
    'SQLite: worker-1 has written to shard 17 with token 1 after the claim of token 2 (position 4)',
  ]);
  expect(findLostUpdates(late)).toEqual([
    'SQLite: worker-2 has made balance 6 of order 42 by adding 1 to 8 (position 5)',
  ]);
  expect(findLostUpdates(stored([claim(1), write(1, 5, 5)], 7))).toEqual(['SQLite: order 42 has balance 7, its log 5']);
});

test('a write without a claim, and a claim with a smaller token, are found', () => {
  expect(findLateWrites(stored([claim(1), write(2, 1, 1)], 1))).toHaveLength(1);
  expect(findLateWrites(stored([claim(2), claim(1)], 0))).toEqual([
    'SQLite: token 1 has claimed shard 17 after token 2',
  ]);
});

test('answers are compared with effects', () => {
  const log = [stored([claim(1), write(1, 5, 5, 'a'), write(1, 2, 7, 'b'), write(1, 2, 9, 'b')], 9)];
  expect(compareCalls([answered('a', 'done', 5), answered('b', 'unknown')], log)).toEqual([
    'b for order 42 had its effect 2 times',
  ]);
  const b = answered('b', 'unknown');
  const problemsOf = (...calls: CallRecord[]): number => compareCalls([b, ...calls], log).length - 1;
  expect(problemsOf(answered('a', 'unknown'), answered('c', 'unknown'), answered('d', 'none'))).toBe(0);
  expect(problemsOf(answered('a', 'done', 6))).toBe(1);
  expect(problemsOf(answered('a', 'none'))).toBe(1);
  expect(problemsOf(answered('a', 'done', 5), answered('a', 'done', 5))).toBeGreaterThan(0);
  expect(problemsOf(answered('a', 'done', 5), answered('c', 'done', 5))).toBe(1);
  expect(problemsOf()).toBe(1);
});

test('the time without an owner starts again when the next owner dies', () => {
  const ownerships = [owned('worker-2', 9, 2000, 3000), owned('worker-1', 1, 100, 200)];
  const restarts = [
    { shard: 17, atUs: 900 },
    { shard: 18, atUs: 1500 },
    { shard: null, atUs: 700 },
    { shard: null, atUs: 2100 },
  ];
  expect(gapsOf(ownerships, restarts)).toEqual([
    { shard: 17, worker: 'worker-1', endUs: 2000, totalUs: 1800, countedUs: 1100 },
  ]);
});
