/** Tests how operators see steps that fail, and what that costs. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../../../src/errors.ts';
import { listRuns } from '../../../../../src/kit/flow/record/run-list.ts';
import type { RunInfo } from '../../../../../src/kit/flow/record/run-list.ts';
import type { Service } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../../../sim.ts';

const pay = { name: 'pay' };

let cluster: SimCluster;
/** Error of each charge and refund; null while the bank works. */
let outage: Error | null;

beforeEach(async () => {
  cluster = await simCluster({ seed: 72, nodes: 1 });
  outage = null;
});

afterEach(() => cluster.close());

const callBank = (): void => {
  if (outage !== null) throw outage;
};

async function start(): Promise<Service> {
  const orders = simService(cluster, 'orders', { onError: () => undefined });
  orders.flow(pay.name, async (run, isRefused?: boolean) => {
    await run.step('reserve', () => 1);
    await run.step('charge', callBank, { attempts: Infinity, undo: callBank, undoRetryFor: '1h' });
    await run.waitFor('packed');
    if (isRefused === true) throw new Error('not packed');
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  return orders;
}

async function list(): Promise<readonly RunInfo[]> {
  const now = kitEnvironment(cluster).wallNow();
  return (await cluster.run(listRuns(cluster.client(), 'orders', { limit: 1000, now }))).runs;
}

/** Number of commits that have changed a key. */
async function revision(): Promise<number> {
  return (await cluster.run(cluster.client().list({ prefix: 'none' }))).revision;
}

async function read({ registry }: Service, name: string): Promise<Record<string, number>> {
  const { values } = await registry.getSingleMetric(`kvorum_kit_${name}`)!.get();
  return Object.fromEntries(values.map(({ labels, value }) => [Object.values(labels).join(' '), value]));
}

test('a run whose step fails shows since when, the attempts and the last error', async () => {
  const first = await start();
  outage = Object.assign(new Error('no connection'), { code: 'ECONNREFUSED' });
  await cluster.run(first.startRun(pay, '1'));
  const since = new Date(kitEnvironment(cluster).wallNow()).toISOString().slice(0, -5);
  await cluster.advance(60_000);
  const [run] = await list();
  expect(run).toMatchObject({ state: 'running', lastStep: 'reserve' });
  const shown = /^charge has not succeeded since (\S+)\.\d+Z \(attempts: (\d+)\): no connection$/u.exec(run!.reason!);
  expect(shown?.[1]).toBe(since);
  const attempts = Number(shown![2]);
  expect(attempts).toBeGreaterThanOrEqual(5);
  expect(await read(first, 'failing_steps')).toEqual({ pay: 1 });
  const { 'pay failed': failed, 'pay completed': completed } = await read(first, 'steps_total');
  expect(completed).toBe(1);
  expect(failed).toBeGreaterThanOrEqual(attempts);
  expect(await read(first, 'step_failures_total')).toEqual({ 'pay ECONNREFUSED': failed });
  await cluster.run(first.close());
  expect(await read(first, 'failing_steps')).toEqual({ pay: 0 });

  // The next owner continues the count.
  const second = await start();
  await cluster.advance(60_000);
  const [later] = await list();
  expect(later!.reason).toContain(since);
  expect(Number(/attempts: (\d+)/u.exec(later!.reason!)![1])).toBeGreaterThan(attempts);
  outage = null;
  await cluster.advance(60_000);
  expect(await list()).toMatchObject([{ state: 'waiting', lastStep: 'charge', reason: null }]);
  expect(await read(second, 'failing_steps')).toEqual({ pay: 0 });
  await cluster.run(second.close());
});

test('a run that waits for a circuit breaker shows that, also while it is undone', async () => {
  const orders = await start();
  outage = new KvorumError('ERR_BREAKER_OPEN', 'the circuit breaker of "bank" is open');
  await cluster.run(orders.startRun(pay, '1', true));
  await cluster.advance(20_000);
  const text = /has not succeeded since \S+ \(attempts: 0\): the circuit breaker of "bank" is open$/u;
  expect((await list())[0]!.reason).toMatch(text);
  expect(await read(orders, 'steps_total')).toMatchObject({ 'pay failed': 0 });
  outage = null;
  await cluster.advance(5000);
  await cluster.run(orders.send(pay, '1', 'packed'));
  outage = new KvorumError('ERR_BREAKER_OPEN', 'the circuit breaker of "bank" is open');
  await cluster.advance(20_000);
  const [run] = await list();
  expect(run).toMatchObject({ state: 'undoing' });
  expect(run!.reason).toMatch(/^the undo of charge /u);
  expect(run!.reason).toMatch(text);
  outage = null;
  await cluster.advance(5000);
  expect(await list()).toEqual([]);
  await cluster.run(orders.close());
});

test('a step that fails for less than five seconds costs no commit', async () => {
  const orders = await start();
  const play = async (id: string, outageMs: number): Promise<number> => {
    const before = await revision();
    outage = outageMs === 0 ? null : new Error('busy');
    await cluster.run(orders.startRun(pay, id));
    await cluster.advance(outageMs);
    outage = null;
    await cluster.advance(30_000);
    return (await revision()) - before;
  };
  // The first run also creates keys that the instance keeps.
  await play('1', 0);
  const usual = await play('2', 0);
  expect(await play('3', 3000)).toBe(usual);
  expect(await play('4', 20_000)).toBeGreaterThan(usual);
  await cluster.run(orders.close());
});

test('in an outage, many runs store their errors in few commits', async () => {
  const orders = await start();
  outage = new KvorumError('ERR_BREAKER_OPEN', 'the circuit breaker of "bank" is open');
  const ids = Array.from({ length: 250 }, (_, i) => `${i}`);
  await cluster.run(Promise.all(ids.map((id) => orders.startRun(pay, id))));
  await cluster.advance(4000);
  const before = await revision();
  await cluster.advance(16_000);
  expect((await list()).filter(({ reason }) => reason !== null)).toHaveLength(250);
  // Each run makes about one attempt a second. Three commits a second are enough for all of them.
  expect((await revision()) - before).toBeLessThanOrEqual(48);
  await cluster.advance(600_000);
  const later = await revision();
  await cluster.advance(60_000);
  expect((await revision()) - later).toBeLessThanOrEqual(30);
  await cluster.run(orders.close());
});

test('the number of error codes in the metrics is limited', async () => {
  const orders = await start();
  orders.registry.resetMetrics();
  for (let i = 0; i < 60; i++) {
    outage = Object.assign(new Error('refused'), { code: `E${i}` });
    await cluster.run(orders.startRun(pay, `${i}`));
    await cluster.advance(50);
  }
  const codes = await read(orders, 'step_failures_total');
  expect(Object.keys(codes)).toHaveLength(51);
  expect(codes['pay other']).toBeGreaterThan(0);
  await cluster.run(orders.close());
});
