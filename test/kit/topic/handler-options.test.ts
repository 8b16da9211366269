import { expect, test } from 'vitest';

import { KitMetrics } from '../../../src/kit/health/metrics.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import { ShardHost } from '../../../src/kit/shard-host.ts';
import type { HandlerOptions } from '../../../src/kit/topic/handler-options.ts';
import { listParked } from '../../../src/kit/topic/inspection.ts';
import { Subscriptions } from '../../../src/kit/topic/subscriptions.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { Publisher } from './publisher.ts';
import { orderEvents } from './sqlite-subscriber.ts';

/** The subscriptions of a service without its other parts. */
function subscriptionsOf(cluster: SimCluster) {
  const context: KitContext = {
    service: 'billing',
    environment: kitEnvironment(cluster),
    database: null,
    keys: new ServiceKeys('billing'),
    client: cluster.client(),
    get instance() {
      return host.instance;
    },
    metrics: new KitMetrics(),
    report: () => undefined,
  };
  const subscriptions = new Subscriptions(context, () => Promise.reject(new Error('there is no database')));
  const host: ShardHost = new ShardHost(context, [subscriptions]);
  return { subscriptions, host };
}

test('a handler has its own number of attempts, and its own longest pause', async () => {
  const cluster = await simCluster({ seed: 83, nodes: 1 });
  const { subscriptions, host } = subscriptionsOf(cluster);
  const attempts: number[] = [];
  const fail = (): never => {
    attempts.push(cluster.time.now);
    throw new Error('the bank is closed');
  };
  subscriptions.on(orderEvents.paid, fail, { attempts: 15, maxPause: '3s' });
  await cluster.run(subscriptions.start());
  await cluster.run(host.join({}));
  const publisher = new Publisher(cluster.client());
  await cluster.run(publisher.publish(orderEvents.paid, { order: 'a' }));
  await cluster.until(() => attempts.length === 15, 'the last attempt', 60_000);
  await cluster.advance(400_000);
  expect(attempts).toHaveLength(15);
  const pauses = attempts.slice(1).map((at, i) => at - attempts[i]!);
  expect(Math.max(...pauses)).toBeLessThan(3500);
  expect(await cluster.run(listParked(cluster.client(), 'billing'))).toMatchObject([{ attempts: 15, due: null }]);
  await cluster.run(host.close());
  await cluster.run(subscriptions.stop());
  cluster.close();
});

test('wrong options of a handler are refused, and named', async () => {
  const cluster = await simCluster({ seed: 84, nodes: 1 });
  const { subscriptions } = subscriptionsOf(cluster);
  const wrong: [HandlerOptions, string][] = [
    ...[0, 1.5, Infinity, Number.NaN, '3'].map((attempts): [HandlerOptions, string] => [
      { attempts: attempts as number },
      'attempts',
    ]),
    [{ maxPause: 'soon' }, 'maxPause'],
    [{ maxPause: -1 }, 'maxPause'],
  ];
  for (const [options, option] of wrong) {
    expect(() => subscriptions.on(orderEvents.paid, () => undefined, options)).toThrow(
      expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT', details: { option } }),
    );
  }
  cluster.close();
});

test('a service passes the options of a handler on', async () => {
  const cluster = await simCluster({ seed: 85, nodes: 1 });
  const billing = simService(cluster, 'billing', { onError: () => undefined });
  billing.on(
    orderEvents.paid,
    () => {
      throw new Error('the bank is closed');
    },
    { attempts: 1 },
  );
  await cluster.run(billing.start());
  await cluster.run(new Publisher(cluster.client()).publish(orderEvents.paid, { order: 'a' }));
  await cluster.advance(10_000);
  expect(await cluster.run(listParked(cluster.client(), 'billing'))).toMatchObject([{ attempts: 1, due: null }]);
  await cluster.run(billing.close());
  cluster.close();
});
