/** Tests what operators see of held runs, how they continue them, and the check before a deploy. */
import { writeFileSync } from 'node:fs';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { exportRuns } from '../../../../../src/kit/flow/record/inspection.ts';
import type { RunDecisions } from '../../../../../src/kit/flow/stored/records.ts';
import { continueRun } from '../../../../../src/kit/flow/run/replay/decisions.ts';
import { service } from '../../../../../src/kit/index.ts';
import type { ServiceOptions } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { checkReplay, simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../../src/testing/index.ts';
import { testDirectory } from '../../../../support/temporary-directory.ts';
import { Bank, exportTo, openRuns, startOrders } from './flow-versions.ts';
import type { FlowCode, OrdersApp } from './flow-versions.ts';
import { chain, inRow } from './same-code-cases.ts';

type Work = FlowCode['work'];

const KEYS = new ServiceKeys('orders');

let cluster: SimCluster;
let bank: Bank;
let app: SimProcess<OrdersApp> | null;
let directory: string;

beforeEach(async () => {
  cluster = await simCluster({ seed: 31, nodes: 1 });
  bank = new Bank(cluster);
  app = null;
  directory = testDirectory();
});

afterEach(() => {
  cluster.close();
});

/** Replaces the instance, and lets its replays end. */
async function deploy(code: Readonly<Record<string, FlowCode>>): Promise<void> {
  await app?.run(({ orders }) => orders.close());
  app = await cluster.startProcess((options) => startOrders(options, code));
  await cluster.advance('2s');
}

/** The steps of `before`, a wait for the message `packed`, and the step `ship`. */
function checkout(before: Work, removed?: readonly string[]): Record<string, FlowCode> {
  const work: Work = (tools) =>
    chain(
      () => before(tools),
      () => tools.run.waitFor('packed'),
      () => tools.step('ship'),
    );
  return { checkout: { work, removed } };
}

async function start(...ids: string[]): Promise<void> {
  await app!.run(({ orders, flows }) => Promise.all(ids.map((id) => orders.startRun(flows['checkout']!, id))));
  await cluster.advance('1s');
}

async function pack(...ids: string[]): Promise<void> {
  await app!.run(({ orders, flows }) => Promise.all(ids.map((id) => orders.send(flows['checkout']!, id, 'packed'))));
  await cluster.advance('11s');
}

function decide(id: string, decisions: RunDecisions): Promise<unknown> {
  const decided = continueRun(cluster.client(), { service: 'orders', flow: 'checkout', id }, decisions);
  return cluster.run(decided.catch((error: unknown) => error));
}

test('200 orders meet a renamed, an added and a removed step, and none is charged twice', async () => {
  const ids = Array.from({ length: 200 }, (_, i) => `order-${i}`);
  await deploy(
    checkout(({ step }) =>
      chain(
        () => step('greet'),
        () => step('charge', { ms: 1500 }),
        () => step('invoice'),
      ),
    ),
  );
  // Half of the orders wait for their message, and the others for the bank.
  await start(...ids.slice(0, 100));
  await start(...ids.slice(100));
  app!.crash();
  app = null;
  const changed = checkout(inRow('check', 'pay', 'invoice'));
  const declared = checkout(
    ({ step }) =>
      chain(
        () => step('check', { added: 'skip' }),
        () => step('pay', { was: 'charge' }),
        () => step('invoice'),
      ),
    ['greet'],
  );
  const file = await exportTo(cluster, directory);
  const named = await checkReplay((options) => startOrders(options, changed), file);
  expect(await checkReplay((options) => startOrders(options, declared), file)).toEqual([]);

  await deploy(changed);
  await cluster.advance('6s');
  await pack(...ids);
  const held = (await openRuns(cluster)).filter(({ state }) => state === 'held');
  expect(ids.map((id) => bank.bookingsOf(id))).toEqual(
    ids.map(() => ['greet', 'charge']).map((names, i) => (i < 100 ? [...names, 'invoice'] : names)),
  );
  expect(held).toHaveLength(200);
  expect(new Set(named)).toEqual(new Set(held.map(({ flow, id, reason }) => ({ flow, id, reason }))));

  await deploy(declared);
  await cluster.advance('11s');
  expect(await openRuns(cluster)).toEqual([]);
  for (const id of ids) expect(bank.bookingsOf(id).join().replace('pay', 'charge')).toBe('greet,charge,invoice,ship');
});

test('a held run comes first in the list, and its reason names both steps and the options', async () => {
  await deploy(checkout(inRow('charge')));
  await start('1', '2');
  // Until its guard has expired, the next owner would replay a waiting run by itself.
  await cluster.advance('20s');
  await deploy(checkout(inRow('pay')));
  await pack('2');
  const reason =
    'the code asks for the step pay, and not for charge, which the run has begun. ' +
    "Declare was: 'charge' if the step was renamed; added: 'run' or 'skip' if pay is new; removed: ['charge'] if the code no longer has charge";
  expect(await openRuns(cluster)).toMatchObject([{ id: '2', state: 'held', reason }, { state: 'waiting' }]);
  await cluster.jumpClocks('11m');
  await cluster.advance('11s');
  expect(app!.errors).toMatchObject([{ code: 'ERR_RUN_STUCK', message: `the run is held: ${reason}` }]);
  const metrics = await app!.run(({ orders }) => orders.registry.metrics());
  expect(metrics).toContain('kvorum_kit_stuck_runs{flow="checkout"} 1');
});

test('an operator continues single runs, also in two decisions', async () => {
  await deploy(checkout(inRow('greet', 'charge')));
  await start('1', '2', '3');
  await deploy(checkout(inRow('check', 'pay')));
  const pay = { name: 'pay', was: 'charge' };
  expect(await decide('1', { steps: [pay] })).toMatchObject({ code: 'ERR_CAS_FAILED' });
  await pack('1', '2', '3');
  expect(await decide('4', { steps: [pay] })).toMatchObject({ code: 'ERR_NOT_FOUND' });
  expect(await decide('1', { removed: ['gret'] })).toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  await decide('1', { steps: [pay, { name: 'check', added: 'run' }], removed: ['greet'] });
  await decide('2', { steps: [{ name: 'check', added: 'skip' }], removed: ['greet'] });
  await cluster.advance('22s');
  await decide('2', { steps: [pay] });
  await cluster.advance('1s');
  expect(bank.bookingsOf('1')).toEqual(['greet', 'charge', 'check', 'ship']);
  expect(bank.bookingsOf('2')).toEqual(['greet', 'charge', 'ship']);
  expect(await openRuns(cluster)).toMatchObject([{ id: '3', state: 'held' }]);
});

test.each([{}, { other: { work: inRow('a') } }])(
  'a due run of an unknown flow is held until a version has it (%#)',
  async (code) => {
    const sleeping = {
      checkout: { work: ({ run, step }) => run.sleep('5s').then(() => step('ship')) },
    } satisfies Record<string, FlowCode>;
    await deploy(sleeping);
    await start('1');
    await deploy(code);
    await cluster.advance('15s');
    expect(await openRuns(cluster)).toMatchObject([
      { state: 'held', reason: expect.stringContaining('does not know the flow checkout') },
    ]);
    await deploy(sleeping);
    expect([await openRuns(cluster), bank.bookingsOf('1')]).toEqual([[], ['ship']]);
  },
);

test('a run does not end without a step that it has finished, unless that is removed', async () => {
  await deploy(checkout(inRow('charge', 'greet')));
  await start('2');
  await deploy({ checkout: { work: inRow('charge') } });
  await pack('2');
  expect(app!.errors).toMatchObject([{ message: expect.stringContaining('returns before it asks for greet') }]);
  await deploy({ checkout: { work: inRow('charge'), removed: ['greet', 'wait/packed/1'] } });
  const result = await cluster.run(cluster.client().get(KEYS.finished('checkout', '2')));
  expect(JSON.parse(result!.value)).toMatchObject({ unused: ['greet', 'wait/packed/1'] });
});

test('a step of an older version holds no run, since another step may have called it', async () => {
  const client = cluster.client();
  const key = KEYS.run('checkout', '1');
  await cluster.run(client.put(key, JSON.stringify({ run: 'r', format: 1 })));
  await cluster.run(client.put(`${key}s/inner`, JSON.stringify({ type: 'step', order: 1, begun: 2 })));
  await cluster.run(client.put(`${key}s/outer`, JSON.stringify({ type: 'step', order: 2, begun: 2 })));
  await cluster.run(client.put(KEYS.timer(0, 'checkout', '1', ''), ''));
  await deploy({ checkout: { work: inRow('outer', 'ship') } });
  expect([await openRuns(cluster), bank.bookingsOf('1'), app!.errors]).toEqual([[], ['ship'], []]);
});

test('invalid options for changed code hold the run, or are refused', async () => {
  await deploy({ checkout: { work: ({ step }) => step('a', { added: true as never }) } });
  await start('1');
  expect(await openRuns(cluster)).toMatchObject([
    { state: 'held', reason: expect.stringMatching(/has a bug.*'skip'/u) },
  ]);
  expect(() => service('orders').flow('checkout', () => 1, { removed: 'greet' as never })).toThrow('an array of names');
});

test('checkReplay judges each kind of change, and executes no step and no schedule', async () => {
  await deploy(checkout(({ step }) => step('charge', { undo: true }).then(() => step('invoice'))));
  await start('1');
  const file = await exportTo(cluster, directory);
  const reasonOf = async (code: Record<string, FlowCode>): Promise<string | undefined> =>
    (await checkReplay((options) => startOrders(options, code), file))[0]?.reason;
  const after = (first: Work): Record<string, FlowCode> =>
    checkout((tools) => first(tools).then(() => inRow('charge', 'invoice')(tools)));
  expect(await reasonOf(checkout(inRow('invoice', 'charge')))).toContain('waits for invoice before it asks for charge');
  expect(await reasonOf(checkout(inRow('charge', 'invoice', 'new')))).toContain('new, and not for wait/packed/1');
  expect(await reasonOf(after(({ run }) => run.sleep('1d')))).toContain('sleep/1, and not for charge');
  expect(await reasonOf(after(({ run }) => run.sleep('1d', { name: 'new', added: 'skip' })))).toBeUndefined();
  expect(await reasonOf(after(({ step }) => step('new', { added: 'run' })))).toBeUndefined();
  expect(
    await reasonOf(after(({ step }) => step('new', { added: 'run' }).then((result) => (result as string).length))),
  ).toContain('without the result of new');
  expect(await reasonOf(checkout(inRow('charge')))).toContain('before it asks for invoice');
  expect(await reasonOf(checkout(({ run }) => run.tx('charge', () => 1)))).toContain('uses it as a tx');
  expect(await reasonOf(checkout(() => Promise.reject(new Error('closed'))))).toContain(
    'throws (closed) before it asks for charge',
  );
  expect(await reasonOf({})).toContain('does not declare the flow checkout');

  let effects = 0;
  const eager = async (options: ServiceOptions): Promise<void> => {
    const orders = service('orders', options);
    orders.flow('report', () => effects++, { cron: '* * * * * *' });
    orders.flow('checkout', (run) =>
      run.step('new', () => effects++, { added: 'run' }).then(() => run.step('pay', () => effects++)),
    );
    await orders.start();
  };
  expect([(await checkReplay(eager, file)).length, effects]).toEqual([1, 0]);
  writeFileSync(file, '{"format":1,"service":"orders","runs":[');
  await expect(checkReplay(eager, file)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});

test('an export without the name of a service is refused', async () => {
  const first = cluster.run(exportRuns(cluster.client(), '').next());
  await expect(first).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});
