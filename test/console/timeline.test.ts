import { expect, test } from 'vitest';

import { timelineOf } from '../../console/state/timeline.ts';
import type { TimedRun } from '../../console/state/timeline.ts';
import { describeOpenRun } from '../../src/kit/flow/record/describe-run.ts';
import type { JournalEntry } from '../../src/kit/flow/stored/journal-entry.ts';

type Step = JournalEntry & { readonly name: string };

function run(steps: readonly Step[], more: Partial<TimedRun> = {}): TimedRun {
  const entries = steps.map((step) => [step.name, step] as const);
  const record = { run: 'r', input: null, at: 1000 };
  return {
    ...describeOpenRun({ flow: 'checkout', id: '7' }, { record, entries, losses: 0 }),
    state: 'waiting',
    ...more,
  };
}
const reserve: Step = { name: 'reserve', type: 'step', order: 1, at: 1000, end: 3000 };
const packed: Step = { name: 'wait/packed%2F1/1', type: 'message', at: 3000 };

test('steps and an open wait are bars on one axis, which ends now', () => {
  const { axis, rows } = timelineOf(run([reserve, packed]), 100, 11_000);
  expect(axis).toEqual({ from: 1000, to: 11_000 });
  expect(rows).toMatchObject([
    { text: 'reserve', bars: [{ kind: 'step', start: 0, length: 0.2 }], tookMs: 2000, isOpen: false },
    { text: 'Waiting for "packed/1"', bars: [{ kind: 'wait', start: 0.2, length: 0.8 }], tookMs: 8000, isOpen: true },
  ]);
});

test('an undo has a bar of its own, and a failed step another colour', () => {
  const undone = { ...reserve, undo: 'done', undoAt: 5000, undoEnd: 6000 } as const;
  const failed: Step = {
    name: 'charge',
    type: 'step',
    order: 2,
    at: 3000,
    end: 5000,
    error: { name: 'Error', message: 'declined' },
  };
  const open = { ...reserve, name: 'label', order: 3, undo: 'open', undoAt: 6000 } as const;
  const { rows } = timelineOf(run([undone, failed, open], { state: 'undoing' }), 100, 11_000);
  expect(rows.map(({ bars }) => bars.map(({ kind, start, length }) => [kind, start, length]))).toEqual([
    [
      ['step', 0, 0.2],
      ['undo', 0.4, 0.1],
    ],
    [
      ['step', 0, 0.2],
      ['undo', 0.5, 0.5],
    ],
    [['failed', 0.2, 0.2]],
  ]);
});

test('a run that works has a row for the step that is not in the journal yet', () => {
  const { rows } = timelineOf(run([reserve], { state: 'running' }), 100, 5000);
  expect(rows.at(-1)).toMatchObject({ name: null, text: 'Next step', tookMs: 2000, isOpen: true });
});

test('the axis of a finished run ends with the run, also if a wait was still open', () => {
  const ended = run([reserve, packed], { state: 'cancelled', endedAt: 5000 });
  const steps = ended.steps.with(1, { ...ended.steps[1]!, state: 'abandoned' });
  const { axis, rows } = timelineOf({ ...ended, steps }, 100, 99_000);
  expect(axis).toEqual({ from: 1000, to: 5000 });
  expect(rows.map(({ text }) => text)).toEqual(['reserve', 'Waited for "packed/1"']);
});

test('entries of older services have rows without a time', () => {
  const { at: _, end: __, ...old } = reserve;
  const { axis, rows } = timelineOf(run([old, { name: 'sleep/1', type: 'sleep' }]), 100, 5000);
  expect(axis).toBeNull();
  expect(rows).toMatchObject([
    { text: 'reserve', bars: [], tookMs: null },
    { text: 'Waiting for a time', bars: [], tookMs: null },
  ]);
});

test('the axis fits the last steps of a long run', () => {
  const steps = Array.from({ length: 1000 }, (_, at): Step => ({
    name: `page-${at}`,
    type: 'step',
    order: at + 1,
    at: at * 10,
    end: at * 10 + 10,
  }));
  const { axis, rows } = timelineOf(run(steps, { startedAt: 0 }), 100, 20_000);
  expect(axis).toEqual({ from: 9000, to: 10_000 });
  expect([rows.length, rows[0]!.text]).toEqual([100, 'page-900']);
});

test('the clock of a service may be ahead', () => {
  const { axis, rows } = timelineOf(run([packed], { startedAt: null }), 100, 2000);
  expect(axis).toEqual({ from: 3000, to: 3001 });
  expect(rows[0]!.bars).toEqual([{ kind: 'wait', start: 0, length: 0 }]);
});
