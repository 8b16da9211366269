import { expect, test } from 'vitest';

import { declaredFlows, mergeRuns, runsOf, searchRuns, servicesOf, withMissingFlow } from '../../console/state/runs.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { listOf } from './key-list.ts';

const keys = new ServiceKeys('orders');

test('runs are read from the keys of the kit, the held and stuck ones first', () => {
  const run = (id: string, record: object, steps: Readonly<Record<string, object>> = {}) => {
    const key = keys.run('check/out', id);
    const entries = Object.entries(steps).map(([name, step]) => ({
      key: `${key}s/${name}`,
      value: JSON.stringify(step),
    }));
    return [{ key, value: JSON.stringify(record) }, ...entries];
  };
  const entries = [
    ...run(
      'a b',
      { run: '1', at: 5 },
      {
        reserve: { type: 'step', order: 2 },
        'wait/packed%2F1/1': { type: 'message' },
        charge: { type: 'tx', order: 1 },
      },
    ),
    ...run('b', { run: '2', failure: { message: 'declined' } }),
    ...run('c', { run: '3', stuck: 'undo fails' }),
    ...run('e', { run: '4', stuck: 'held: renamed' }),
    // A message may wait for a run that has not started.
    { key: `${keys.run('check/out', 'd')}m/1`, value: '{"message":"x"}' },
  ];
  expect(runsOf(keys.allRuns, entries)).toMatchObject([
    { id: 'e', state: 'held', reason: 'renamed' },
    { id: 'c', state: 'stuck', reason: 'undo fails' },
    { flow: 'check/out', id: 'a b', state: 'waiting', message: 'packed/1', startedAt: 5 },
    { id: 'b', state: 'undoing', reason: 'declined' },
  ]);
  expect(runsOf(keys.allRuns, entries)[2]!.steps.map(({ name }) => name)).toEqual([
    'charge',
    'reserve',
    'wait/packed%2F1/1',
  ]);
});

test('a run names the step or undo that fails at present', () => {
  const [a, b] = [keys.run('checkout', 'a'), keys.run('checkout', 'b')];
  const error = { message: 'the bank does not answer' };
  const entries = Object.entries({
    [a]: {},
    [`${a}s/ask%20twice`]: { type: 'step', order: 1, error },
    [`${a}s/charge%20card`]: { type: 'step', at: 5, attempts: 4, error },
    [b]: { failure: { message: 'declined' } },
    [`${b}s/charge`]: { type: 'step', order: 1, undo: 'open', undoAt: 9, undoError: error },
  }).map(([key, value]) => ({ key, value: JSON.stringify(value) }));
  const reasons = runsOf(keys.allRuns, entries).map(({ id, reason }) => [id, reason]);
  expect(Object.fromEntries(reasons)).toEqual({
    a: 'charge card: the bank does not answer',
    b: 'Undo of charge: the bank does not answer',
  });
});

test('values that the kit has not written are left out', () => {
  const values = ['', '{', 'null', '7', '{}'];
  const entries = values.map((value, id) => ({ key: keys.run('checkout', String(id)), value }));
  expect(runsOf(keys.allRuns, entries)).toMatchObject([{ id: '4', state: 'running' }]);
});

test('names that the kit has not encoded stay as they are', () => {
  const key = `${keys.allRuns}3/100%/%zz/`;
  const entries = [
    { key, value: '{}' },
    { key: `${key}s/wait/%/1`, value: '{"type":"message"}' },
  ];
  expect(runsOf(keys.allRuns, entries)).toMatchObject([{ flow: '100%', id: '%zz', message: '%' }]);
  const folders = ['kit/s/%zz/', 'kit/s/a%2Fb/'].map((prefix) => ({ prefix, count: 1 }));
  expect(servicesOf({ folders })).toEqual(['%zz', 'a/b']);
});

test('a stuck run is found behind the first page', async () => {
  const stored = Object.fromEntries(['a', 'b', 'c'].map((id) => [keys.run('checkout', id), {}]));
  const list = listOf({ ...stored, [`${keys.allRuns}999/checkout/d/`]: { stuck: 'undo fails' } }, 2);
  const { troubled, total, isComplete } = await searchRuns(keys.allRuns, list);
  expect([total, isComplete]).toEqual([4, true]);
  const listed = runsOf(keys.allRuns, (await list({ prefix: keys.allRuns })).entries);
  expect(mergeRuns(listed, troubled).map(({ id }) => id)).toEqual(['d', ...listed.map(({ id }) => id)]);
  expect(mergeRuns(troubled, troubled)).toHaveLength(1);
  const endless = await searchRuns(keys.allRuns, (query) => list({ ...query, cursor: undefined }));
  expect(endless.isComplete).toBe(false);
});

test('a waiting run names its flow as missing only if the service has declared other flows', () => {
  const [run] = runsOf(keys.allRuns, [{ key: keys.run('refund', '1'), value: '{}' }]);
  const declarations = [{ value: '{"flows":["checkout"]}' }, { value: '{"flows":["refund"]}' }, { value: '' }, null];
  expect(declarations.map((entry) => withMissingFlow(run!, declaredFlows(entry)).reason)).toEqual([
    expect.stringContaining('does not have this flow'),
    null,
    null,
    null,
  ]);
});
