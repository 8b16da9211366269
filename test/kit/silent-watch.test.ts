/** The watches of an instance are at a node that fails. Only a watch tells it of new work. */
import { expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import { service, topic } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import { kitEnvironment } from './sim.ts';

const events = topic('orders', { paid: z.object({ order: z.string() }) }, { key: 'order' });

/** A short pause moves the calls of a client to another node, but not its streams. */
const FAULTS = ['cut off', 'frozen', 'frozen after a short pause'];
const CASES = ['n1', 'n2', 'n3'].flatMap((name) => FAULTS.map((fault) => [name, fault] as const));

test.each(CASES)('runs, results and events continue while %s is %s', async (name, fault) => {
  const cluster = await simCluster({ seed: 35 });
  onTestFinished(() => cluster.close());
  const open = () => service('orders', { cluster: cluster.client(), environment: kitEnvironment(cluster) });
  const [worker, caller] = [open(), open()];
  const handled: string[] = [];
  worker.flow('pay', (run) => run.step('charge', () => 'charged'));
  worker.on(events.paid, ({ data }) => void handled.push(data.order));
  await cluster.run(worker.start());
  await cluster.run(caller.start({ producer: true }));
  const order = async (id: string): Promise<void> => {
    const [result] = await cluster.run(
      Promise.all([caller.execute({ name: 'pay' }, id, null), caller.publish(events.paid, { order: id })]),
    );
    expect(result).toBe('charged');
    await cluster.until(() => handled.includes(id), 'the handler has run');
  };
  await order('before');
  await cluster.advance(10_000);
  const others = cluster.nodes.map((node) => node.name).filter((other) => other !== name);
  const hasPause = fault === 'frozen after a short pause';
  if (hasPause) {
    cluster.node(name).pause();
    const published = [worker, caller].map((each) => each.publish(events.paid, { order: 'during the pause' }));
    await cluster.advance(400);
    cluster.node(name).resume();
    await cluster.run(Promise.all(published));
    await cluster.advance(15_000);
  }
  if (fault === 'cut off') cluster.partition([name], others);
  else cluster.node(name).pause();
  const before = cluster.now;
  for (const id of ['a', 'b', 'c']) await order(id);
  expect(cluster.now - before).toBeLessThan(hasPause ? 10_000 : 5000);
});

test.each(['n1', 'n2', 'n3'])(
  'the calls of a producer move its watch off %s, which freezes after a pause',
  async (name) => {
    const cluster = await simCluster({ seed: 35 });
    onTestFinished(() => cluster.close());
    const open = () => service('orders', { cluster: cluster.client(), environment: kitEnvironment(cluster) });
    const [worker, caller] = [open(), open()];
    worker.flow('pay', (run) => run.step('charge', () => 'charged'));
    await cluster.run(worker.start());
    await cluster.run(caller.start({ producer: true }));
    let orders = 0;
    const order = () => caller.execute({ name: 'pay' }, `order-${orders++}`, null);
    await cluster.run(order());
    await cluster.advance(3000);
    cluster.node(name).pause();
    await cluster.run(order());
    cluster.node(name).resume();
    await cluster.advance(400);
    cluster.node(name).pause();
    const frozenAt = cluster.now;
    while (cluster.now - frozenAt < 7000) {
      await cluster.run(order());
      await cluster.advance(200);
    }
    const before = cluster.now;
    for (let i = 0; i < 2; i++) await cluster.run(order());
    expect(cluster.now - before).toBeLessThan(1000);
  },
);
