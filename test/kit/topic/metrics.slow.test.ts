import { expect, test } from 'vitest';
import * as z from 'zod';

import { topic } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { unsubscribe } from '../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

const measured = topic('measurements', { added: z.object({ sensor: z.string(), n: z.int() }) }, { key: 'sensor' });

/** Reads the values of a metric, by result or topic. */
async function read({ registry }: Service, name: string): Promise<Record<string, number>> {
  const { values } = await registry.getSingleMetric(`kvorum_kit_${name}`)!.get();
  return Object.fromEntries(values.map(({ labels, value }) => [labels['result'] ?? labels['topic'], value]));
}

test('the metrics of a subscriber contain its events, its lag and its parked events', async () => {
  const cluster = await simCluster({ seed: 24, nodes: 1 });
  const sensors = simService(cluster, 'sensors', { publishes: [measured] });
  // The first retry comes after a random time of up to 2 s. Here, after at least 1 s.
  const environment = { ...kitEnvironment(cluster), random: () => (1 + cluster.random.float()) / 2 };
  const heating = simService(cluster, 'heating', { environment, onError: () => undefined });
  const blocked = Promise.withResolvers<void>();
  let isBroken = true;
  heating.on(measured.added, async ({ key }) => {
    if (key === 'broken' && isBroken) throw new Error('valve is stuck');
    if (key === 'slow') await blocked.promise;
  });
  await cluster.run(Promise.all([sensors.start(), heating.start()]));
  await cluster.advance(5000);
  const publish = (...keys: string[]): Promise<void[]> =>
    cluster.run(Promise.all(keys.map((sensor) => sensors.publish(measured.added, { sensor, n: 1 }))));
  await publish('a', 'broken', 'b');
  await publish('broken');
  await cluster.advance(500);
  expect(await read(heating, 'events_total')).toMatchObject({ handled: 2, failed: 1, parked: 2 });
  expect(await read(heating, 'parked_events')).toEqual({ measurements: 2 });
  expect(await read(heating, 'lag_seconds')).toEqual({ measurements: 0 });

  await publish('slow');
  await cluster.advance(5000);
  const lag = (await read(heating, 'lag_seconds'))['measurements'];
  expect(lag).toBeGreaterThan(4.9);
  expect(lag).toBeLessThan(5.1);
  blocked.resolve();
  isBroken = false;
  await cluster.advance(60_000);
  expect(await read(heating, 'events_total')).toMatchObject({ handled: 5, parked: 2 });
  expect(await read(heating, 'parked_events')).toEqual({ measurements: 0 });
  expect(await read(heating, 'lag_seconds')).toEqual({ measurements: 0 });
  await cluster.run(Promise.all([sensors.close(), heating.close()]));
  expect(await read(heating, 'lag_seconds')).toEqual({});
  cluster.close();
});

test('the publisher of a topic measures each subscriber, also one that is down, and the fill of the topic', async () => {
  const cluster = await simCluster({ seed: 25, nodes: 1 });
  const sensors = simService(cluster, 'sensors', { publishes: [measured] });
  const [heating, alarm] = ['heating', 'alarm'].map((name) => {
    const service = simService(cluster, name);
    service.on(measured.added, () => undefined);
    return service;
  }) as [Service, Service];
  await cluster.run(Promise.all([sensors.start(), heating.start(), alarm.start()]));
  await cluster.advance(5000);
  await cluster.run(alarm.close());
  const lags = async (): Promise<Record<string, number>> => {
    const { values } = await sensors.registry.getSingleMetric('kvorum_kit_subscriber_lag_seconds')!.get();
    return Object.fromEntries(values.map(({ labels, value }) => [labels['subscriber'], Math.round(value)]));
  };
  const keys = Array.from({ length: 1500 }, (_, i) => `s${i}`);
  const publish = (sensor: string): Promise<void> => sensors.publish(measured.added, { sensor, n: 1 });
  await cluster.run(publish('first'));
  const published = cluster.time.now;
  await cluster.advance(100_000);
  const before = await lags();
  expect(before).toEqual({ heating: 0, alarm: expect.any(Number) });
  expect((cluster.time.now - published) / 1000 - before['alarm']!).toBeLessThan(31);
  expect(await read(sensors, 'topic_fill_ratio')).toEqual({ measurements: 1 / 500_000 });

  // More entries than one request returns.
  await cluster.run(Promise.all(keys.map(publish)));
  await cluster.advance(60_000);
  expect((await read(sensors, 'topic_fill_ratio'))['measurements']! * 500_000).toBeGreaterThan(1000);
  const after = await lags();
  expect(after).toEqual({ heating: 0, alarm: expect.any(Number) });
  expect(after['alarm']).toBeGreaterThan(before['alarm']! + 30);

  await cluster.run(unsubscribe(cluster.client(), 'measurements', 'alarm'));
  await cluster.advance(40_000);
  expect(await lags()).toEqual({ heating: 0 });
  expect(await read(sensors, 'topic_fill_ratio')).toEqual({ measurements: 0 });
  await cluster.run(sensors.close());
  expect(await lags()).toEqual({});
  await cluster.run(heating.close());
  cluster.close();
});
