import { expect, test } from 'vitest';

import { describeFinishedRun, describeOpenRun } from '../../../../src/kit/flow/record/describe-run.ts';
import type { NamedEntry } from '../../../../src/kit/flow/record/describe-run.ts';
import { finishedRecord, MAX_RECORD_BYTES } from '../../../../src/kit/flow/record/finished-record.ts';
import type { EndedRun } from '../../../../src/kit/flow/record/finished-record.ts';
import type { RunDescription } from '../../../../src/kit/flow/stored/run-description.ts';
import type { StepEntry } from '../../../../src/kit/flow/stored/journal-entry.ts';
import type { FinishedRun } from '../../../../src/kit/flow/stored/records.ts';
import * as fc from '../../../support/property.ts';

const NAME = { flow: 'checkout', id: '42' };
const START = 1_700_000_000_000;
const RECORD = { run: 'f'.repeat(24), at: START };

function ended(parts: Partial<EndedRun>): EndedRun {
  return { record: RECORD, entries: [], outcome: {}, at: START + 9000, unused: [], version: undefined, ...parts };
}

function step(name: string, order: number, fields: Partial<StepEntry> = {}): NamedEntry {
  return [encodeURIComponent(name), { type: 'step', order, at: START + order, end: START + order + 1, ...fields }];
}

function described(parts: Partial<EndedRun>): RunDescription {
  return describeFinishedRun(NAME, JSON.parse(JSON.stringify(finishedRecord(ended(parts)))) as FinishedRun);
}

const bytes = (value: unknown): number => Buffer.byteLength(JSON.stringify(value));

test('a record describes small steps as the journal does', () => {
  const entries = [
    step('a/ü', 1, { result: 0, attempts: 2, undo: 'done', undoAt: START + 7, undoEnd: START + 9, undoAttempts: 1 }),
    step('b', 2, { type: 'tx', result: { rows: [] } }),
    step('c', 3, { error: { name: 'Error', message: 'no', fields: { code: 'X' } }, attempts: 10 }),
    ['wait/packed/1', { type: 'message', at: START + 4 }] as const,
  ];
  const { steps } = described({ entries });
  const failed = { ...RECORD, failure: { name: 'Error', message: 'no' } };
  expect(steps).toEqual(describeOpenRun(NAME, { record: failed, entries, losses: 0 }).steps);
  expect(steps).toMatchObject([
    { name: 'a/ü', state: 'finished', attempts: 3, result: 0, undo: { attempts: 2, endedAt: START + 9 } },
    { type: 'tx', attempts: 1, startedAt: START + 2, endedAt: START + 3, undo: null },
    { state: 'failed', attempts: 10 },
    { state: 'abandoned', attempts: 0, endedAt: null },
  ]);
});

test('large values are shortened, and the result of the run is not', () => {
  const large = { text: '😀'.repeat(100_000) };
  const entries = [step('large', 1, { result: large }), step('small', 2, { result: [1] })];
  const run = described({ record: { ...RECORD, input: large }, entries, outcome: { result: large } });
  const shortened = expect.stringMatching(/^\{"text":"(?:😀)+…$/u);
  expect(run).toMatchObject({ input: shortened, isInputShortened: true, result: large, omittedSteps: 0 });
  expect(run.steps).toMatchObject([
    { result: shortened, isResultShortened: true },
    { result: [1], isResultShortened: false },
  ]);
});

test('of 1,000 steps, the record has the first, the last and the failed one', () => {
  const error = { name: 'Error', message: 'no' };
  const entries = Array.from({ length: 1000 }, (_, i) => step(`item ${i}`, i + 1, i === 500 ? { error } : {}));
  const { steps, omittedSteps } = described({ entries });
  expect(steps.map(({ name }) => name)).toEqual(expect.arrayContaining(['item 0', 'item 500', 'item 999']));
  expect(steps.length).toBeGreaterThan(300);
  expect(steps.length + omittedSteps).toBe(1000);
});

test('the record and the journal of an older version are described without times', () => {
  expect(describeFinishedRun(NAME, { run: 'a', result: 7, at: START })).toMatchObject({
    state: 'finished',
    result: 7,
    input: null,
    startedAt: null,
    endedAt: START,
    steps: [],
  });
  const entries: NamedEntry[] = [
    ['b', { type: 'step', order: 2 }],
    ['a', { type: 'step', order: 1 }],
  ];
  expect(described({ record: { run: 'a' }, entries }).steps).toMatchObject([
    { name: 'a', startedAt: null, endedAt: null },
    { name: 'b' },
  ]);
});

test('no record has more than 8 KiB beside its outcome', async () => {
  const text = (max: number): fc.Arbitrary<string> =>
    fc.tuple(fc.constantFrom('x', '"', '\0', '€', '😀'), fc.nat(max)).map(([unit, count]) => unit.repeat(count));
  const error = fc.record({ name: text(300), message: text(2000) });
  const repair = fc.record({
    action: fc.constant('settle' as const),
    author: text(300),
    at: fc.nat(),
    note: text(2000),
  });
  const runs = fc.record({
    record: fc.record({ input: text(9000), trace: text(300), repairs: fc.array(repair) }),
    steps: fc.tuple(fc.nat(300), text(256), fc.oneof(fc.record({ result: text(2000) }), fc.record({ error }))),
    outcome: fc.oneof(fc.record({ result: text(9000) }), fc.record({ error })),
    unused: fc.array(text(256), { maxLength: 10 }),
    version: text(1000),
  });
  await fc.assert(
    fc.property(runs, ({ record, steps: [count, name, fields], ...others }) => {
      const entries = Array.from({ length: count }, (_, i) => step(`${name}${i}`, i + 1, fields));
      const stored = finishedRecord(ended({ ...others, record: { ...RECORD, ...record }, entries }));
      expect(bytes(stored) - bytes(stored.error ?? stored.result)).toBeLessThanOrEqual(MAX_RECORD_BYTES);
    }),
    { numRuns: 60 },
  );
});
