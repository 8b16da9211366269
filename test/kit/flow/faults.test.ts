/** Tests flows while processes pause, responses are lost, nodes fail and versions change. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Flows } from '../../../src/kit/flow/flows.ts';
import type { FlowFunction } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { Bank, FlowProcess, idOfShard, ShardGranter } from './flow-process.ts';

let cluster: SimCluster;
let granter: ShardGranter;
let bank: Bank;
let caller: FlowProcess;

const SHARD = 9;
const ID = idOfShard(SHARD);

beforeEach(async () => {
  cluster = await simCluster({ seed: 4 });
  granter = new ShardGranter(cluster);
  await granter.join();
  bank = new Bank();
  caller = new FlowProcess(cluster, () => undefined);
});

afterEach(() => cluster.close());

type Declare = (flows: Flows, process: FlowProcess) => void;

async function owner(declare: Declare, { again = false } = {}): Promise<FlowProcess> {
  const process = new FlowProcess(cluster, declare);
  const shard = again ? await granter.grantAgain(SHARD) : granter.get(SHARD);
  await cluster.run(process.own(shard));
  return process;
}

const charges =
  (...names: readonly string[]): Declare =>
  (flows, process) => {
    flows.declare('pay', async (run) => {
      const results: number[] = [];
      for (const name of names) {
        results.push(await run.step(name, ({ key }) => process.call(() => bank.book(key, results.length + 1))));
      }
      return results;
    });
  };

const revision = async (): Promise<number> => (await cluster.run(cluster.client().list({ limit: 1 }))).revision;

test('a paused owner that continues after its successor changes nothing', async () => {
  const paused = await owner(charges('a', 'b', 'c'));
  paused.onArrival = () => {
    if (bank.requests === 2) paused.pause();
  };
  await cluster.run(caller.flows.startRun('pay', ID, undefined));
  await cluster.until(() => bank.requests === 2, 'the second request has reached the bank');
  await cluster.advance(10);
  await owner(charges('a', 'b', 'c'), { again: true });
  expect(await cluster.run(caller.flows.execute('pay', ID, undefined))).toEqual([1, 2, 3]);
  const before = await revision();
  paused.onArrival = () => undefined;
  paused.resume();
  await cluster.advance(5000);
  expect(await revision()).toBe(before);
  expect([...bank.bookings.values()]).toEqual([1, 2, 3]);
});

test('a step whose commit has no response is written once', async () => {
  const process = await owner(charges('a', 'b'));
  process.onArrival = () => {
    if (bank.requests !== 1) return;
    process.onArrival = () => undefined;
    process.loseResponses(2);
  };
  expect(await cluster.run(caller.flows.execute('pay', ID, undefined))).toEqual([1, 2]);
  expect(bank.requests).toBe(2);
});

test('a run waits while the cluster has no majority', async () => {
  await owner(charges('a', 'b', 'c'));
  const result = caller.flows.execute('pay', ID, undefined);
  await cluster.until(() => bank.requests === 1, 'the first step has run');
  const nodes = cluster.nodes.slice(0, 2);
  for (const node of nodes) node.pause();
  await cluster.advance(60_000);
  expect(bank.requests).toBeLessThanOrEqual(2);
  for (const node of nodes) node.resume();
  expect(await cluster.run(result)).toEqual([1, 2, 3]);
  expect(bank.requests).toBe(3);
});

test('a timeout that expires while no process runs is found by the next owner', async () => {
  const declare: Declare = (flows) => void flows.declare('pay', (run) => run.waitFor('paid', { timeout: '5s' }));
  const first = await owner(declare);
  await cluster.run(caller.flows.startRun('pay', ID, undefined));
  await cluster.advance(1000);
  first.die();
  await cluster.advance(20_000);
  await owner(declare, { again: true });
  expect(await cluster.run(caller.flows.execute('pay', ID, undefined), 1000)).toBeNull();
});

test('a replay has the same winner of a race', async () => {
  const declare: Declare = (flows, process) => {
    flows.declare('pay', async (run) => {
      const slow = run.step('slow', async () => {
        for (let i = 0; i < 20; i++) await process.call(() => 0);
        return 'slow';
      });
      const winner = await Promise.race([slow, run.step('fast', () => process.call(() => 'fast'))]);
      await slow;
      await run.waitFor('continue');
      return winner;
    });
  };
  const first = await owner(declare);
  await cluster.run(caller.flows.startRun('pay', ID, undefined));
  await cluster.advance(1000);
  first.die();
  await owner(declare, { again: true });
  await cluster.run(caller.flows.send('pay', ID, 'continue', undefined));
  expect(await cluster.run(caller.flows.execute('pay', ID, undefined))).toBe('fast');
});

test('a new version may add and remove steps if it says so; an old one leaves unknown flows alone', async () => {
  const first = await owner(charges('a', 'b', 'c'));
  first.onArrival = () => {
    if (bank.requests === 3) first.die();
  };
  await cluster.run(caller.flows.startRun('pay', ID, undefined));
  await cluster.until(() => first.isDead, 'the first version dies in its last step');
  await owner(() => undefined, { again: true });
  await cluster.advance(1000);
  expect(bank.requests).toBe(3);
  const work: FlowFunction<unknown, unknown> = async (run) => [
    await run.step('a', ({ key }) => bank.book(key, 2)),
    await run.step('new', ({ key }) => bank.book(key, 2), { added: 'run' }),
    await run.step('b', ({ key }) => bank.book(key, 2)),
  ];
  await owner((flows) => void flows.declare('pay', work, { removed: ['c'] }), { again: true });
  expect(await cluster.run(caller.flows.execute('pay', ID, undefined))).toEqual([1, 2, 2]);
  expect(bank.requests).toBe(4);
});

test('a failed run without the undo of its step is stuck until the code has it again', async () => {
  const declare =
    (hasStep: boolean): Declare =>
    (flows) =>
      void flows.declare('pay', async (run) => {
        if (hasStep) await run.step('charge', () => 1, { undo: ({ key }) => bank.book(key, -1) });
        await run.waitFor('fail');
        throw new Error('failed');
      });
  const first = await owner(declare(true));
  await cluster.run(caller.flows.startRun('pay', ID, undefined));
  await cluster.advance(100);
  first.die();
  const second = await owner(declare(false), { again: true });
  await cluster.run(caller.flows.send('pay', ID, 'fail', undefined));
  await cluster.until(() => second.errors.length > 0, 'the replay has ended');
  expect(second.errors).toMatchObject([{ code: 'ERR_RUN_STUCK', message: expect.stringContaining('charge') }]);
  await owner(declare(true), { again: true });
  const failure = await cluster.run(caller.flows.execute('pay', ID, undefined).catch((error: unknown) => error));
  expect(failure).toMatchObject({ message: 'failed' });
  expect(bank.balance('/charge/undo')).toBe(-1);
});

test('the owner of a checkout makes at most six commits', async () => {
  await owner((flows) => {
    flows.declare('first', () => undefined);
    flows.declare('checkout', async (run) => {
      await run.step('reserve', () => 1, { undo: () => undefined });
      await run.step('charge', () => 1, { undo: () => undefined });
      await run.waitFor('packed', { timeout: '2d' });
      await run.step('confirm', () => 1);
    });
  });
  // The first result brings the lease of the results.
  await cluster.run(caller.flows.execute('first', ID, undefined));
  const before = await revision();
  await cluster.run(caller.flows.startRun('checkout', ID, undefined));
  await cluster.advance(100);
  await cluster.run(caller.flows.send('checkout', ID, 'packed', undefined));
  await cluster.run(caller.flows.execute('checkout', ID, undefined));
  const callerCommits = 2;
  expect((await revision()) - before - callerCommits).toBeLessThanOrEqual(6);
});
