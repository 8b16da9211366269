/** Tests what the console derives from the keys of the kit: problems, search and repairs. */
import { describe, expect, test } from 'vitest';

import { showRun } from '../../cmd/output/run-output.ts';
import { mostUrgent, problemsHeading, problemsText, readProblems } from '../../console/state/flow-problems.ts';
import { parkedHeads } from '../../console/state/parked-events.ts';
import { txnBody } from '../../console/state/repair-commit.ts';
import { actionsOf, repairCommand, repairOf } from '../../console/state/repair-form.ts';
import { errorParts } from '../../console/state/run-facts.ts';
import { findRuns } from '../../console/state/run-search.ts';
import { text } from '../../src/client/codec.ts';
import { txnJson } from '../../src/client/transport/txn-wire.ts';
import { txnRequest } from '../../src/client/txn.ts';
import { repairParked, repairRun } from '../../src/kit/browser-tools.ts';
import type { RepairClient, RepairCommit } from '../../src/kit/browser-tools.ts';
import { describeFinishedRun, describeOpenRun } from '../../src/kit/flow/record/describe-run.ts';
import type { JournalEntry } from '../../src/kit/flow/stored/journal-entry.ts';
import type { FinishedRun, RunRecord } from '../../src/kit/flow/stored/records.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { listOf } from './key-list.ts';

const [idle, mailer, orders] = ['idle', 'mailer', 'orders/eu'].map((name) => new ServiceKeys(name)) as [
  ServiceKeys,
  ServiceKeys,
  ServiceKeys,
];
const error = { name: 'Error', message: 'declined' };

function openRun(keys: ServiceKeys, flow: string, id: string, record: object = {}): Record<string, unknown> {
  return { [keys.run(flow, id)]: record, [keys.timer(0, flow, id, '')]: '' };
}

test('runs that need help come before parked events, and those before work', async () => {
  const problems = await readProblems(
    listOf({
      ...openRun(idle, 'report', '1'),
      ...Object.fromEntries([1, 2, 3].map((position) => [mailer.parkedEvent(0, 'sales', 'k', position), {}])),
      ...openRun(orders, 'checkout', '1', { stuck: 'held: renamed' }),
      ...openRun(orders, 'checkout', '2', { stuck: 'the undo fails', failure: error }),
      ...openRun(orders, 'checkout', '3', { failure: error }),
    }),
  );
  const [calm, parked] = [problems.slice(0, 1), problems.slice(0, 2)];
  expect([problems, parked, calm, []].map(mostUrgent)).toEqual(['orders/eu', 'mailer', 'idle', undefined]);
  expect([problems, calm].map(problemsText)).toEqual(['1 held run, 1 stuck run, 3 parked events', '']);
  expect([problems, parked].map(problemsHeading)).toEqual(['2 runs need help', null]);
});

test('the search finds open and finished runs by their whole id', async () => {
  const list = listOf({
    ...openRun(orders, 'check/out', 'a/42'),
    [orders.finished('refund', 'a/42')]: {},
    [mailer.finished('mail', 'a/42')]: {},
    // A message may wait for a run that has not started.
    [`${idle.run('report', 'a/42')}m/1`]: {},
  });
  expect((await findRuns(list, ' a/42\t')).map(({ service, flow, id }) => `${service} ${flow} ${id}`)).toEqual([
    'mailer mail a/42',
    'orders/eu check/out a/42',
    'orders/eu refund a/42',
  ]);
  for (const text of ['a/4', ' ', '\uD800', 'x'.repeat(5000)]) expect(await findRuns(list, text)).toEqual([]);
});

test('only the first parked event of a key is listed, with the number of those behind it', async () => {
  const event = (attempts: number, due: number | null): object => ({ event: { event: 'paid' }, attempts, due });
  const { entries } = await listOf({
    [mailer.parkedEvent(0, 'sales', 'a/b', 5)]: { ...event(10, null), error: 'closed' },
    [mailer.parkedEvent(0, 'sales', 'a/b', 6)]: event(0, 0),
    [mailer.parkedEvent(0, 'sales', 'c', 7)]: { ...event(1, 99), waiting: 4 },
    [mailer.parkedEvent(0, 'sales', 'edited', 8)]: null,
  })({});
  expect(parkedHeads(mailer.allParked, entries)).toMatchObject([
    { topic: 'sales', key: 'a/b', position: 5, due: null, error: 'closed', waiting: 1 },
    { key: 'c', position: 7, due: 99, error: null, waiting: 4 },
  ]);
});

test('an error is shown with its fields and causes', () => {
  const cause = { name: 'TypeError', message: 'fetch failed', fields: { code: 'ECONNRESET' } };
  expect(errorParts({ ...error, cause })).toEqual([
    { line: 'declined', fields: null },
    { line: 'TypeError: fetch failed {"code":"ECONNRESET"}', fields: null },
  ]);
});

test('the error of an SDK shows its message, type and code, and its other fields are folded', () => {
  const fields = {
    type: 'CardError',
    raw: { message: 'x'.repeat(200) },
    headers: {},
    statusCode: 402,
    status: ['x'.repeat(200)],
  };
  expect(errorParts({ ...error, fields })).toEqual([
    { line: 'declined {"type":"CardError","statusCode":402}', fields },
  ]);
  const run = describeFinishedRun({ flow: 'checkout', id: '7' }, { run: 'r', at: 1, error: { ...error, fields } });
  expect(showRun(run)).toContain(
    'error  Error: declined {"type":"CardError","statusCode":402}\n       further fields: 3, see -o json\n',
  );
});

describe('repairs', () => {
  const name = { flow: 'checkout', id: '7' };
  const open = (record: Partial<RunRecord>, entry: JournalEntry = { type: 'step' }) =>
    describeOpenRun(name, { record: { run: 'r', input: null, ...record }, entries: [['a', entry]], losses: 0 });
  const ended = (record: Partial<FinishedRun>) => describeFinishedRun(name, { run: 'r', at: 1, ...record });
  const fields = { step: 'charge', note: '', json: '' };

  test.each([
    ['running', open({}), ['retry', 'settle', 'cancel']],
    ['waiting', open({}, { type: 'sleep' }), ['cancel']],
    ['held', open({ stuck: 'held: renamed' }), ['cancel']],
    ['stuck', open({ stuck: 'the undo fails', failure: error }), ['retry', 'settle']],
    ['failed', ended({ error }), ['restart']],
    ['finished', ended({}), []],
  ])('a run that is %s offers what can help it', (state, run, actions) => {
    expect([run.state, actionsOf(run)]).toEqual([state, actions]);
  });

  test('an empty field keeps the input, and null replaces it', () => {
    expect(repairOf('restart', { ...fields, json: ' ' })).toStrictEqual({ action: 'restart' });
    expect(repairOf('restart', { ...fields, json: 'null' })).toStrictEqual({ action: 'restart', input: null });
  });

  test('a result that is not JSON, or would lose digits, is refused', () => {
    expect(() => repairOf('settle', { ...fields, json: 'paid' })).toThrow('Text needs double quotes');
    expect(() => repairOf('settle', { ...fields, json: '[12345678901234567891]' })).toThrow('too large to be exact');
    expect(repairOf('settle', { ...fields, json: '"12345678901234567891"' })).toHaveProperty('result');
  });

  test('the command quotes its words, and puts its options before an id with a dash', () => {
    const given = { ...fields, note: 'by phone' };
    expect(repairCommand('settle', { service: 'orders', ...name }, given)).toBe(
      "kvorum kit settle orders checkout 7 --step charge --note 'by phone'",
    );
    expect(repairCommand('cancel', { service: 'orders', flow: 'checkout', id: '-7' }, given)).toBe(
      "kvorum kit cancel --reason 'by phone' -- orders checkout -7",
    );
  });
});

test('the console sends the commit of each repair as a client does', async () => {
  const list = listOf({
    ...openRun(orders, 'checkout', 'ä/1', { run: 'a' }),
    [orders.finished('checkout', '2')]: { run: 'b', at: 1, error, steps: [], input: '😀' },
  });
  const commits: RepairCommit[] = [];
  const client: RepairClient = {
    list: (options) => list(options),
    async get(key) {
      const [entry] = (await list({ start: key, end: `${key}\0` })).entries;
      return entry === undefined ? null : { value: entry.value, createRevision: 3, modRevision: 4 };
    },
    txn: (commit) => Promise.resolve({ succeeded: commits.push(commit) > 0 }),
  };
  const [service, settings] = ['orders/eu', { author: 'operator', waitMs: 0 }];
  await repairRun(client, { service, flow: 'checkout', id: 'ä/1' }, { action: 'cancel' }, settings);
  await repairRun(client, { service, flow: 'checkout', id: '2' }, { action: 'restart' }, settings);
  await repairParked(client, { service, topic: 'sales', key: 'k', position: 1 }, 'drop', settings);
  expect(commits).toHaveLength(3);
  for (const commit of commits)
    expect({ ...txnBody(commit), else: [] }).toEqual(txnJson(await txnRequest(commit, text)));
});
