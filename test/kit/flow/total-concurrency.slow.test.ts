/** The options `concurrency.total` and `priority` of a flow. */
import { expect, test } from 'vitest';

import { service } from '../../../src/kit/index.ts';
import type { Flow, FlowOptions, Run, Service } from '../../../src/kit/index.ts';
import type { SimCluster, SimProcess } from '../../../src/testing/index.ts';
import { newCluster, startShop, type Declare } from './billing-app.ts';

const PAY: Flow<number, unknown> = { name: 'pay' };

/** Counts the calls that are under way. `crash` ends the calls of its process. */
class Bank {
  readonly open = new Set<{ readonly by: Service }>();
  readonly calls: string[] = [];
  most = 0;

  code(options: FlowOptions, ms = 100, during?: (run: Run) => Promise<unknown>): Declare {
    return (shop, delay) => {
      const transfer = async (run: Run) => {
        const call = { by: shop };
        this.calls.push(run.id);
        this.most = Math.max(this.most, this.open.add(call).size);
        await (during?.(run) ?? delay(ms));
        this.open.delete(call);
      };
      shop.flow(PAY, (run) => run.step('transfer', () => transfer(run as Run)), options);
      shop.flow('batch', (run, list: { id: string; input: number }[]) => run.children('all', PAY, list));
    };
  }

  async crash(app: SimProcess<Service>): Promise<void> {
    const shop = await app.run((each) => each);
    app.crash();
    for (const call of this.open) if (call.by === shop) this.open.delete(call);
  }
}

async function startAll(cluster: SimCluster, count: number, declare: Declare): Promise<SimProcess<Service>[]> {
  const apps = [];
  for (let i = 0; i < count; i++) apps.push(await startShop(cluster, declare));
  await cluster.advance('10s');
  return apps;
}

const idsOf = (count: number) => Array.from({ length: count }, (_, i) => `${i}`);
const startRuns = (app: SimProcess<Service>, ids: readonly string[], input = 0) =>
  app.run((shop) => Promise.all(ids.map((id) => shop.startRun(PAY, id, input))));

test.each([{ total: 0 }, { total: 1.5 }, { perInstance: '1' }, { limit: 2 }, null])('%j is refused', (concurrency) => {
  expect(() => service('shop').flow('pay', () => 1, { concurrency } as never)).toThrow('concurrency');
});

test.each([1, 2, 20])('three instances execute %i runs at once, at nearly the full rate', async (total) => {
  const cluster = await newCluster();
  const bank = new Bank();
  const [app] = await startAll(cluster, 3, bank.code({ concurrency: { total } }, 500));
  await startRuns(app!, idsOf(15 * total));
  const begin = cluster.now;
  await cluster.until(() => bank.calls.length === 15 * total && bank.open.size === 0, 'all calls');
  expect(bank.most).toBe(total);
  expect(cluster.now - begin).toBeLessThan(17 * 500);
});

test('no retry misses the place that its instance was about to give up', async () => {
  const cluster = await newCluster();
  const tries = new Map<string, number>();
  const [app] = await startAll(cluster, 2, (shop, delay) => {
    const call = async (id: string) => {
      const count = tries.set(id, (tries.get(id) ?? 0) + 1).get(id)!;
      await delay(5);
      if (count < 20) throw new Error('again');
    };
    const options = { attempts: 20, maxPause: 20 };
    shop.flow(PAY, (run) => run.step('call', () => call(run.id), options), { concurrency: { total: 6 } });
  });
  await startRuns(app!, idsOf(20));
  await cluster.advance('10s');
  expect([...tries.values()]).toEqual(idsOf(20).map(() => 20));
});

test('the places of a dead instance are in use again within a second of the takeover', async () => {
  const cluster = await newCluster();
  const bank = new Bank();
  const [first, second] = await startAll(cluster, 2, bank.code({ concurrency: { total: 10 } }, 300));
  await startRuns(first!, idsOf(600));
  await cluster.advance('2s');
  await bank.crash(first!);
  await cluster.advance('2s');
  expect(bank.open.size).toBe(5);
  const space = cluster.client().shards('shop');
  await cluster.until(async () => (await space.get()).instances.length === 1, 'the takeover');
  await cluster.until(() => bank.open.size === 10, 'all places', 1000);
  await second!.run((shop) => Promise.all(idsOf(600).map((id) => shop.execute(PAY, id, 0))));
  expect(bank.most).toBe(10);
});

test('while instances have different totals, the lowest applies, and each instance gets places', async () => {
  const cluster = await newCluster();
  const bank = new Bank();
  const old = await startShop(cluster, bank.code({ concurrency: { total: 10 } }));
  await startRuns(old, idsOf(900));
  await startAll(cluster, 1, bank.code({ concurrency: { total: 2 } }));
  bank.most = 0;
  await cluster.until(() => new Set([...bank.open].map(({ by }) => by)).size === 2, 'both instances', 1000);
  await cluster.advance('2s');
  expect(bank.most).toBe(2);
});

test('an attempt that waits keeps its place, but a run that sleeps does not', async () => {
  const cluster = await newCluster();
  const bank = new Bank();
  const [app] = await startAll(cluster, 2, (shop, delay) => {
    bank.code({ concurrency: { total: 2 } }, 0, (run) => run.sleep('90s'))(shop, delay);
    shop.flow('nap', (run) => run.sleep('1m'), { concurrency: { total: 1 } });
  });
  await startRuns(app!, idsOf(4));
  const naps = app!.call((shop) => Promise.all(idsOf(20).map((id) => shop.execute({ name: 'nap' }, id))));
  await cluster.run(naps, 65_000);
  await cluster.advance('3m');
  expect([bank.calls.length, bank.most]).toEqual([4, 2]);
});

test('an attempt that ignores its timeout keeps its place until it ends', async () => {
  const cluster = await newCluster();
  let [open, most] = [0, 0];
  const app = await startShop(cluster, (shop, delay) => {
    const call = () => ((most = Math.max(most, ++open)), delay(10_000).then(() => open--));
    shop.flow(PAY, (run) => run.step('call', call, { timeout: '1s', attempts: 2 }), { concurrency: { total: 2 } });
  });
  await cluster.run(
    app.call((shop) => Promise.allSettled(idsOf(6).map((id) => shop.execute(PAY, id, 0)))),
    70_000,
  );
  expect(most).toBe(2);
});

test('a step that would wait for a run of its own flow holds its run instead of all others', async () => {
  const cluster = await newCluster();
  const app = await startShop(cluster, (shop) =>
    shop.flow(PAY, (run) => run.step('wait', () => shop.execute(PAY, 'inner', 0)), { concurrency: { total: 1 } }),
  );
  await startRuns(app, ['1']);
  await cluster.advance('1s');
  expect(await app.run((shop) => shop.run(PAY, '1'))).toMatchObject({ reason: expect.stringContaining('run.child') });
});

test('the children of one instance begin by priority, and then in their order', async () => {
  const cluster = await newCluster();
  const bank = new Bank();
  const app = await startShop(cluster, bank.code({ concurrency: 1, priority: (input) => input as number }, 1000));
  await startRuns(app, ['first']);
  const list = idsOf(30).map((id, i) => ({ id, input: (i % 3) - 1 }));
  await app.run((shop) => shop.execute({ name: 'batch' }, '1', list));
  expect(bank.calls).toEqual(['first', ...list.toSorted((a, b) => b.input - a.input).map(({ id }) => id)]);
});

test.each([1, 6])('with %i places, an urgent run overtakes the queues of all instances', async (total) => {
  const cluster = await newCluster();
  const bank = new Bank();
  const code = bank.code({ concurrency: { total }, priority: (input) => input as number });
  const [app] = await startAll(cluster, 3, code);
  await startRuns(app!, idsOf(500));
  await cluster.advance('1s');
  for (const id of ['urgent 1', 'urgent 2', 'urgent 3']) {
    await startRuns(app!, [id], 1);
    await cluster.until(() => bank.calls.includes(id), id, 500);
  }
  expect(bank.calls.length).toBeLessThan(250);
});
