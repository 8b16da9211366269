/** An input goes only to the code that it was made for, and no message vanishes. */
import { expect, onTestFinished, test } from 'vitest';

import { oneAtATime, service, type Flow, type Run, type Service } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import { PaymentWorld, type Code } from './payment-world.ts';

type Start = (shop: Service, flow: Flow<null, unknown>, id: string) => Promise<unknown>;

const STARTS: Record<string, Start> = {
  startRun: (shop, flow, id) => shop.startRun(flow, id, null),
  execute: (shop, flow, id) => Promise.resolve(void shop.execute(flow, id, null)),
  'tx.start': (shop, flow, id) => shop.tx((tx) => tx.start(flow, id, null)),
  'oneAtATime.add': (shop, flow, id) => oneAtATime('queue', flow).add(shop, `key ${id}`, id, null),
  'run.child': (shop, _, id) => shop.startRun({ name: 'parent' }, `parent ${id}`, id),
};

test.for(Object.entries(STARTS))(
  'in a rolling deploy, an old instance leaves a new run of %s waiting',
  async ([name, start]) => {
    const cluster = await simCluster({ seed: 1, nodes: 1 });
    onTestFinished(() => cluster.close());
    const db = cluster.database();
    const executed: number[] = [];
    const deploy = (version: number) =>
      cluster.startProcess(
        async (options) => {
          const shop = service('shop', options);
          const flow = shop.flow('pay', (run: Run<null>) => run.step('pay', () => executed.push(version)), { version });
          const queue = oneAtATime('queue', flow);
          shop.flow(queue, queue.loop);
          if (version === 2) shop.flow('parent', (run, id: string) => run.child(flow, id, null));
          await shop.start();
          return { shop, flow };
        },
        { db },
      );
    const [old, fresh] = [await deploy(1), await deploy(2)];
    await cluster.advance('15s');
    for (let id = 0; id < 20; id++) await fresh.run(({ shop, flow }) => start(shop, flow, `${id}`));
    await cluster.advance('15s');
    expect(executed.length, name).toBeLessThan(20);
    expect(old.errors).toEqual([]);
    await old.run(({ shop }) => shop.close());
    await cluster.advance('15s');
    expect(executed).toEqual(Array(20).fill(2));
  },
);

test('the children that new code starts for an open call get the version of that code', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const db = cluster.database();
  const executed = new Set<string>();
  const code = (version: number) => (_: Run<number>, input: number) => void executed.add(`${input} to ${version}`);
  const deploy = (version: number) =>
    cluster.startProcess(
      async (options) => {
        const shop = service('shop', options);
        const pay = shop.flow('pay', code(version), version === 1 ? {} : { version, earlier: { 1: code(1) } });
        const list = Array.from({ length: 300 }, (_, id) => ({ id: `${id}`, input: version }));
        const payroll = shop.flow('payroll', async (run: Run<null>) => void (await run.children('all', pay, list)));
        await shop.start();
        return { shop, payroll };
      },
      { db },
    );
  const old = await deploy(1);
  await cluster.advance('3s');
  await old.run(({ shop, payroll }) => shop.startRun(payroll, '1', null));
  while (executed.size === 0) await cluster.advance('1ms');
  await old.run(({ shop }) => shop.close());
  await deploy(2);
  await cluster.advance('15s');
  expect([...executed].toSorted()).toEqual(['1 to 1', '2 to 2']);
});

test('a run that waits for its version for long is reported, and continues with earlier', async () => {
  const world = await PaymentWorld.start(() => null);
  await world.app.run(({ shop }) => shop.close());
  await world.up(() => 'new', { flow: { version: 2 } });
  await world.app.run(({ shop }) => shop.startRun({ name: 'order', version: 1 }, '2', null));
  await world.cluster.advance('6m');
  expect([...new Set(world.app.errors.map(String))]).toEqual([
    expect.stringContaining('declare earlier: { 1: FUNCTION }'),
  ]);
  await world.deploy(() => 'new', { flow: { version: 2, earlier: { 1: () => 'old' } } });
  expect((await world.order({ service: 'shop', flow: 'order', id: '2' })).result).toBe('old');
});

test('a large input and result of a run do not hold its loop of oneAtATime', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const lengths: number[] = [];
  const app = await cluster.startProcess(
    async (options) => {
      const shop = service('shop', options);
      const echo = shop.flow('echo', (_: Run<string>, input: string) => (lengths.push(input.length), input));
      const queue = oneAtATime('queue', echo);
      shop.flow(queue, queue.loop);
      await shop.start();
      return { shop, queue };
    },
    { db: cluster.database() },
  );
  await app.run(({ shop, queue }) => queue.add(shop, 'key', 'large', 'x'.repeat(600_000)));
  await app.run(({ shop, queue }) => queue.add(shop, 'key', 'small', 'x'));
  await cluster.advance('15s');
  expect(lengths).toEqual([600_000, 1]);
  expect(app.errors).toEqual([]);
});

test('after a rollback, the next round stays with the higher version', async () => {
  const round = (version: number) => async (run: Run, input: unknown) =>
    input === null ? run.waitFor('next').then(() => run.continueAsNew(version)) : version;
  const world = await PaymentWorld.start((run, _, input) => round(2)(run, input), {}, { flow: { version: 2 } });
  await world.deploy((run, _, input) => round(1)(run, input), { flow: { earlier: { 2: round(2) } } });
  await world.send('next');
  expect((await world.after('1s')).result).toBe(2);
});

test('a restart gives the stored input to its version, and a new input to the current one', async () => {
  const fail: Code = () => Promise.reject(new Error('sold out'));
  const world = await PaymentWorld.start(fail);
  await world.deploy(() => 'new', { flow: { version: 2, earlier: { 1: () => Promise.reject(new Error('old')) } } });
  expect((await world.repair({ action: 'restart' })).error?.message).toBe('old');
  expect((await world.repair({ action: 'restart', input: 2 })).result).toBe('new');
});

test('a restart gives the stored input of a run of oneAtATime to its version', async () => {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const db = cluster.database();
  const executed: number[] = [];
  const code = (version: number) => (): never => {
    executed.push(version);
    throw new Error('sold out');
  };
  const deploy = (version: number) =>
    cluster.startProcess(
      async (options) => {
        const shop = service('shop', options);
        const flow = shop.flow<null, never>(
          'pay',
          code(version),
          version === 1 ? {} : { version, earlier: { 1: code(1) } },
        );
        const queue = oneAtATime('queue', flow);
        shop.flow(queue, queue.loop);
        await shop.start();
        return { shop, flow, queue };
      },
      { db },
    );
  const old = await deploy(1);
  await old.run(({ shop, queue }) => queue.add(shop, 'key', '1', null));
  await cluster.advance('15s');
  await old.run(({ shop }) => shop.close());
  const fresh = await deploy(2);
  await fresh.run(({ shop, flow }) => shop.restart(flow, '1'));
  await cluster.advance('15s');
  await fresh.run(({ shop, flow }) => shop.restart(flow, '1', { input: null }));
  await cluster.advance('15s');
  expect(executed).toEqual([1, 1, 2]);
});

test('a contract and a declared flow cannot give one id two inputs', async () => {
  const world = await PaymentWorld.start((run) => run.waitFor('paid'));
  const start = world.app.run(({ shop }) => shop.startRun({ name: 'order' }, '1', 'other'));
  await expect(start).rejects.toMatchObject({ code: 'ERR_IDEMPOTENCY_MISMATCH' });
});

test('a message that the loser of a race has taken before continueAsNew is reported', async () => {
  const world = await PaymentWorld.start(async (run, _, input) => {
    if (await Promise.race([run.waitFor('paid').then(() => true), run.sleep('5s')])) return 'paid';
    await run.sleep('5s');
    return input === null ? run.continueAsNew(1) : 'expired';
  });
  await world.cluster.advance('6s');
  await world.send('paid');
  await world.after('30s');
  expect(world.app.errors.map(String)).toEqual([expect.stringContaining('has taken the message paid')]);
});

test('a message that a finished run has not read is reported', async () => {
  const world = await PaymentWorld.start((run) => run.sleep('5s'));
  await world.send('paid');
  expect((await world.after('10s')).state).toBe('finished');
  expect(world.app.errors.map(String)).toEqual([expect.stringContaining('without reading its message paid')]);
});
