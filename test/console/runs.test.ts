/** Tests the lists and counts of runs, which the console shares with `kvorum kit runs`. */
import { expect, test } from 'vitest';

import { showRuns } from '../../cmd/output/run-list-output.ts';
import { readProblems } from '../../console/state/flow-problems.ts';
import { servicesOf } from '../../console/state/run-records.ts';
import { readRuns, spanReaderOf } from '../../console/state/runs.ts';
import type { ListKeys } from '../../console/state/types.ts';
import type { RunState } from '../../src/kit/flow/stored/run-description.ts';
import { FINAL_STATES, isFinal, listRuns, OPEN_STATES } from '../../src/kit/flow/record/run-list.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import * as fc from '../support/property.ts';
import { listOf } from './key-list.ts';

const keys = new ServiceKeys('orders');
const NOW = 1_000_000;
const WAKES_AT = NOW + 86_400_000;
const ALL = { state: undefined, limit: 100, now: NOW };
const error = { name: 'Error', message: 'declined' };

interface Run {
  readonly flow: string;
  readonly id: string;
  readonly state: RunState;
}

/** Keys of runs with one finished step. An ended run has its index as the time of its end. */
function storeOf(runs: readonly Run[]): Record<string, unknown> {
  const stored: Record<string, unknown> = {};
  for (const [at, { flow, id, state }] of runs.entries()) {
    if (isFinal(state)) {
      const outcome = state === 'finished' ? {} : state === 'failed' ? { error } : { error, isCancelled: true };
      stored[keys.finished(flow, id)] = { at, started: 0, steps: [['charge', 0, 1]], ...outcome };
      continue;
    }
    const key = keys.run(flow, id);
    const records = { held: { stuck: 'held: renamed' }, stuck: { stuck: 'undo fails' }, undoing: { failure: error } };
    stored[key] = { at, ...(Reflect.get(records, state) as object | undefined) };
    stored[`${key}s/charge`] = { type: 'step', order: 1 };
    if (state === 'waiting') stored[`${key}s/sleep/1`] = { type: 'sleep', due: WAKES_AT };
    stored[keys.timer(state === 'waiting' ? WAKES_AT : 0, flow, id, '')] = '';
  }
  return stored;
}

function many(length: number, state: RunState): Run[] {
  return Array.from({ length }, (_, i) => ({ flow: 'remind', id: `${state}-${i}`, state }));
}

/** Counts the requests, and the values that they return. */
function measured(stored: Record<string, unknown>): { list: ListKeys; work: { requests: number; values: number } } {
  const work = { requests: 0, values: 0 };
  const inner = listOf(stored);
  const list: ListKeys = async (query) => {
    const page = await inner(query);
    work.requests++;
    if (query['keysOnly'] !== 'true') work.values += page.entries.length;
    return page;
  };
  return { list, work };
}

test('10,000 sleeping runs are counted with their true state, and one page of values is read', async () => {
  const { list, work } = measured(storeOf([...many(10_000, 'waiting'), ...many(1, 'stuck'), ...many(2, 'running')]));
  const { runs, counts, isComplete } = await readRuns(list, 'orders', ALL);
  expect([counts, isComplete]).toEqual([{ stuck: 1, running: 2, waiting: 10_000 }, true]);
  expect(runs.slice(0, 3).map(({ state }) => state)).toEqual(['stuck', 'running', 'running']);
  expect(runs.slice(3).map(({ state, due }) => [state, due])).toEqual(
    many(97, 'waiting').map(() => ['waiting', WAKES_AT]),
  );
  expect(work.values).toBe(1000 + 3 * 2);
  expect(work.requests).toBeLessThan(40);
});

test('runs that are all due are read in pages, not one by one', async () => {
  const { list, work } = measured(storeOf([...many(3000, 'running'), ...many(1, 'held')]));
  const { runs, counts } = await readRuns(list, 'orders', ALL);
  expect([runs[0]!.state, counts]).toEqual(['held', { held: 1, running: 3000 }]);
  expect(work.requests).toBe(10);
});

test('without a time, a run is found that has left a wait whose timer seems to lie ahead', async () => {
  const stored = storeOf(many(400, 'waiting'));
  stored[keys.run('remind', 'waiting-7')] = { stuck: 'undo fails' };
  const { runs } = await listRuns(spanReaderOf(listOf(stored)), 'orders', { state: 'stuck', limit: 5, now: Infinity });
  expect(runs).toMatchObject([{ id: 'waiting-7' }]);
});

test.each(['m/', 'x/'])('a list passes over the 5,000 keys %s of a run', async (part) => {
  const stored = storeOf(many(3, 'waiting'));
  for (let i = 0; i < 5000; i++) stored[`${keys.run('remind', 'waiting-1')}${part}${i}`] = {};
  const { list, work } = measured(stored);
  const { counts } = await listRuns(spanReaderOf(list), 'orders', { limit: 5, now: Infinity });
  expect([counts, work.requests]).toEqual([{ waiting: 3 }, 3]);
});

test('a list that reaches its limit of work says so, and counts no run by half of its keys', async () => {
  const stored = { ...storeOf(many(1000, 'waiting')), ...storeOf(many(100, 'running')) };
  const { list, work } = measured(stored);
  const { runs, uncounted } = await listRuns(spanReaderOf(list), 'orders', {
    limit: Infinity,
    now: NOW,
    maxKeys: 1500,
  });
  expect([uncounted, work.values]).toEqual(['any', 1000]);
  expect(runs.length).toBeGreaterThan(300);
  expect(runs.filter(({ id, state }) => !id.startsWith(state))).toEqual([]);
});

test('every filter lists the most urgent or newest of its runs, whatever the size of a page', async () => {
  const states = fc.constantFrom(...OPEN_STATES, ...FINAL_STATES);
  const flows = fc.constantFrom('s', 'a', 'a-b', 'a/b');
  const run = fc.record({ flow: flows, id: fc.constantFrom('s', '1', '10', '1-a', 'ü/2'), state: states });
  const cases = fc.record({
    runs: fc.uniqueArray(run, { selector: ({ flow, id }) => `${flow} ${id}`, size: 'medium' }),
    // With many keys, the few busy runs are read one by one.
    messages: fc.constantFrom(0, 0, 2500),
    pageSize: fc.constantFrom(1, 2, 7, 1000),
    flow: fc.option(flows, { nil: undefined }),
    state: fc.option(states, { nil: undefined, freq: 3 }),
    limit: fc.integer({ min: 1, max: 6 }),
  });
  const order: readonly RunState[] = OPEN_STATES;
  const property = fc.property(cases, async ({ runs, messages, pageSize, flow, state, limit }) => {
    const stored = storeOf(runs);
    // Messages may wait for a run that has not started.
    for (let i = 0; i <= messages; i++) stored[`${keys.run('a', 'early')}m/${i}`] = {};
    const list = listOf(stored, messages === 0 ? pageSize : 1000);
    const counted = runs.filter((each) => isFinal(each.state) === isFinal(state));
    const wanted = counted.filter((each) => each.flow === (flow ?? each.flow) && each.state === (state ?? each.state));
    const sorted = isFinal(state)
      ? wanted.toReversed()
      : wanted.toSorted((a, b) => order.indexOf(a.state) - order.indexOf(b.state));

    const found = await listRuns(spanReaderOf(list), 'orders', { flow, state, limit, now: NOW });
    const listed = found.runs.map((each) => ({ flow: each.flow, id: each.id, state: each.state }));
    expect(found.hasMore).toBe(wanted.length > limit);
    expect(listed.map((each) => each.state)).toEqual(sorted.slice(0, limit).map((each) => each.state));
    expect(isFinal(state) ? sorted.slice(0, limit) : wanted).toEqual(expect.arrayContaining(listed));
    expect(new Set(listed.map((each) => JSON.stringify(each))).size).toBe(listed.length);

    const { counts, isComplete } = await readRuns(list, 'orders', { state, limit, now: NOW });
    expect(isComplete).toBe(true);
    for (const each of [...OPEN_STATES, ...FINAL_STATES]) {
      expect(counts[each] ?? 0, each).toBe(counted.filter((other) => other.state === each).length);
    }
  });
  await fc.assert(property, { numRuns: 100 });
});

test('a run is listed with its message, its last step and the step that fails at present', async () => {
  const [a, b] = [keys.run('check/out', 'a b'), keys.run('check/out', 'b')];
  const list = listOf({
    [a]: { at: 5 },
    [`${a}s/charge`]: { type: 'tx', order: 1 },
    [`${a}s/reserve%20it`]: { type: 'step', order: 2 },
    [`${a}s/wait/packed%2F1/1`]: { type: 'message' },
    [b]: {},
    [`${b}s/charge%20card`]: { type: 'step', at: 5, attempts: 4, error },
  });
  expect((await readRuns(list, 'orders', ALL)).runs).toMatchObject([
    { id: 'b', state: 'running', reason: expect.stringMatching(/^charge card has not succeeded .*: declined$/u) },
    { flow: 'check/out', id: 'a b', state: 'waiting', messages: ['packed/1'], lastStep: 'reserve it', startedAt: 5 },
  ]);
});

test('the command line tells a parent that waits for its children from a run that sleeps', async () => {
  const parent = keys.run('payroll', 'may');
  const children = { type: 'child', children: { count: 2 } };
  const list = listOf({ ...storeOf(many(1, 'waiting')), [parent]: {}, [`${parent}s/pay`]: children });
  const table = showRuns((await readRuns(list, 'orders', ALL)).runs, NOW);
  expect(table).toMatch(/^payroll +may +waiting +wait for children /mu);
  expect(table).toMatch(/^remind +waiting-0 +waiting +sleep /mu);
});

test('an ended run is listed with its end, its last step and its error', async () => {
  const list = listOf(storeOf(many(2, 'failed')));
  const [newest] = (await readRuns(list, 'orders', { ...ALL, state: 'failed' })).runs;
  expect(newest).toMatchObject({ id: 'failed-1', startedAt: 0, endedAt: 1, lastStep: 'charge', reason: 'declined' });
});

test('keys that the kit has not written are listed as damaged, and hide no other run', async () => {
  const list = listOf({
    [keys.run('checkout', '1')]: null,
    [`${keys.allRuns}3/100%/%zz/`]: {},
    [keys.finished('checkout', '2')]: null,
  });
  const reason = expect.stringContaining('values that the kit has not written') as unknown;
  expect((await readRuns(list, 'orders', ALL)).runs).toMatchObject([
    { id: '1', state: 'stuck', reason },
    { flow: '100%', id: '%zz', state: 'running' },
  ]);
  expect((await readRuns(list, 'orders', { ...ALL, state: 'failed' })).runs).toMatchObject([{ id: '2', reason }]);
  const folders = ['kit/s/%zz/', 'kit/s/a%2Fb/'].map((prefix) => ({ prefix, count: 1 }));
  expect(servicesOf({ folders })).toEqual(['%zz', 'a/b']);
});

test('the search for problems finds a stuck run behind the first page, and in a flow named s', async () => {
  const runs = [...many(5, 'running'), ...many(2, 'held'), { flow: 's', id: 's', state: 'stuck' } as const];
  expect(await readProblems(listOf(storeOf(runs), 2))).toMatchObject([{ held: 2, stuck: 1 }]);
});

test('a waiting run names its flow as missing only if the service has declared other flows', async () => {
  const reasons = [{ flows: ['checkout'] }, { flows: ['remind'] }, '', undefined].map(async (declared) => {
    const list = listOf({
      ...storeOf(many(1, 'waiting')),
      ...(declared !== undefined && { [`${keys.prefix}declared`]: declared }),
    });
    return (await readRuns(list, 'orders', ALL)).runs[0]!.reason;
  });
  expect(await Promise.all(reasons)).toEqual([expect.stringContaining('does not have this flow'), null, null, null]);
});

test('a list is filtered by flow and by the beginning of the id, and so are its counts', async () => {
  const others = many(3, 'waiting').map((run) => ({ ...run, flow: 'pay' }));
  const list = listOf(storeOf([...many(1200, 'waiting'), ...others, ...many(12, 'failed')]));
  const countsOf = async (query: object): Promise<unknown> =>
    (await readRuns(list, 'orders', { ...ALL, ...query })).counts;
  expect(await countsOf({ flow: 'pay' })).toEqual({ waiting: 3 });
  expect(await countsOf({ idPrefix: 'waiting-119' })).toEqual({ waiting: 11 });
  expect(await countsOf({ flow: 'remind', idPrefix: 'failed-1', state: 'failed' })).toEqual({ failed: 3 });
});

test('a run is queued if it has not begun or is overdue, and a named sleep is shown', async () => {
  const list = listOf({
    [keys.run('pay', 'new')]: { startVersion: 2 },
    [keys.run('pay', 'begun')]: { startVersion: 2, flowVersion: 2 },
    [keys.run('pay', 'late')]: {},
    [`${keys.run('pay', 'late')}s/sleep/1`]: { type: 'sleep', due: NOW - 5000 },
    [keys.run('pay', 'asleep')]: {},
    [`${keys.run('pay', 'asleep')}s/sleep/return%20period`]: { type: 'sleep', due: WAKES_AT },
  });
  const { runs } = await readRuns(list, 'orders', ALL);
  expect(runs.flatMap(({ id, isQueued }) => (isQueued ? id : [])).toSorted()).toEqual(['late', 'new']);
  expect(runs.flatMap(({ sleeps = [] }) => sleeps)).toEqual(['return period']);
});
