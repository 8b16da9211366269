import { afterEach, expect, test, vi } from 'vitest';

import { KvorumError, service, topic } from '../../src/kit/index.ts';
import type { Service } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { simService } from './sim.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

const orders = (): Service => simService(cluster, 'orders');

test('the instances of a service share its 256 shards, and a closed instance hands over its part', async () => {
  cluster = await simCluster({ seed: 5 });
  const client = cluster.client();
  const shares = async (): Promise<number[]> => {
    const { instances, owners } = await client.shards('orders').get();
    return instances.map(({ lease }) => owners.filter((owner) => owner.lease === lease).length);
  };
  const [first, second] = [orders(), orders()];
  await cluster.run(Promise.all([first.start({ address: '10.0.0.1:80' }), second.start({ address: '10.0.0.2:80' })]));
  await cluster.advance(10_000);
  expect(await cluster.run(shares())).toEqual([128, 128]);
  const addresses = async (): Promise<string[]> =>
    (await client.services.list('orders')).instances.map(({ address }) => address).toSorted();
  expect(await cluster.run(addresses())).toEqual(['10.0.0.1:80', '10.0.0.2:80']);

  await cluster.run(first.close());
  await cluster.advance(1000);
  expect(await cluster.run(shares())).toEqual([256]);
  expect(await cluster.run(addresses())).toEqual(['10.0.0.2:80']);
  await cluster.run(second.close());
});

test('an instance that was cut off for longer than its lease joins and registers again', async () => {
  cluster = await simCluster({ seed: 6 });
  const client = cluster.client();
  const instance = orders();
  await cluster.run(instance.start({ address: '10.0.0.1:80' }));
  await cluster.advance(5000);
  for (const node of cluster.nodes) node.pause();
  await cluster.advance(20_000);
  for (const node of cluster.nodes) node.resume();
  await cluster.advance(20_000);
  const { instances } = await cluster.run(client.services.list('orders'));
  expect(instances.map(({ address }) => address)).toEqual(['10.0.0.1:80']);
  await cluster.run(instance.close());
});

test('an instance that is closed while it registers again leaves no entry', async () => {
  cluster = await simCluster({ seed: 9 });
  const client = cluster.client();
  const instance = simService(cluster, 'orders', { cluster: client });
  await cluster.run(instance.start({ address: '10.0.0.1:80' }));
  const register = client.services.register.bind(client.services);
  const registered = Promise.withResolvers<void>();
  const arrival = Promise.withResolvers<void>();
  vi.spyOn(client.services, 'register').mockImplementation(async (...args) => {
    const registration = await register(...args);
    registered.resolve();
    await arrival.promise;
    return registration;
  });
  for (const node of cluster.nodes) node.pause();
  await cluster.advance(20_000);
  for (const node of cluster.nodes) node.resume();
  await cluster.run(registered.promise);
  const closed = instance.close();
  await cluster.advance(100);
  arrival.resolve();
  await cluster.run(closed, 20_000);
  expect((await cluster.run(cluster.client().services.list('orders'))).instances).toEqual([]);
});

test('a service does not start in a shard space with another number of shards', async () => {
  cluster = await simCluster({ seed: 7 });
  await cluster.run(cluster.client().shards('orders').create({ shards: 64 }));
  await expect(cluster.run(orders().start())).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
});

test('start can be called once and before runs, and a name must be given', async () => {
  cluster = await simCluster({ seed: 8 });
  const instance = orders();
  await expect(instance.execute({ name: 'checkout' }, '1')).rejects.toThrow('has not started: call start()');
  await cluster.run(instance.start());
  expect(() => instance.start()).toThrow('started before');
  await cluster.run(instance.close());
  expect(() => service('')).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }));
});

test('a start during an outage of the cluster waits for its end, and close ends the wait', async () => {
  cluster = await simCluster({ seed: 9 });
  const errors: string[] = [];
  const onError = (_: unknown, { part }: { readonly part: string }): number => errors.push(part);
  const [patient, closed] = [simService(cluster, 'orders', { onError }), simService(cluster, 'payments', { onError })];
  for (const node of cluster.nodes) node.pause();
  const started = patient.start();
  const refused = closed.start().then(
    () => null,
    (error: unknown) => error,
  );
  await cluster.advance(30_000);
  const [error] = await cluster.run(Promise.all([refused, closed.close()]));
  expect(KvorumError.is(error)).toBe(true);
  for (const node of cluster.nodes) node.resume();
  await cluster.run(started);
  expect(new Set(errors)).toEqual(new Set(['start']));
  await cluster.run(patient.close());
});

test('a start goes on after an outage, whatever it was doing', async () => {
  cluster = await simCluster({ seed: 10 });
  const instances = Array.from({ length: 24 }, (_, i) => {
    const instance = simService(cluster, `service-${i}`, {
      publishes: [topic(`events-${i}`, { made: { type: 'object' } }, { key: 'id' })],
      onError: () => undefined,
    });
    instance.flow('work', () => null);
    instance.cache('things', (key) => key);
    return instance;
  });
  const started: Promise<void>[] = [];
  for (const instance of instances) {
    started.push(instance.start({ address: '10.0.0.1:80' }));
    await cluster.advance(2);
  }
  for (const node of cluster.nodes) node.pause();
  await cluster.advance(30_000);
  for (const node of cluster.nodes) node.resume();
  await cluster.run(Promise.all(started));
  await cluster.run(Promise.all(instances.map((instance) => instance.close())));
});

test('no option of a service or flow switches a protection off', () => {
  const shop = service('shop', { strict: 'exact', onBug: 'hold' });
  for (const [unsafe, option] of [
    [{ strict: false }, 'strict'],
    [{ onBug: 'fail' }, 'onBug'],
  ] as const) {
    const refusal = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT', details: { option } });
    expect(() => service('shop', unsafe as never)).toThrow(refusal);
    expect(() => shop.flow('checkout', () => null, unsafe as never)).toThrow(refusal);
  }
  expect(shop.flow('checkout', () => null, { strict: true, onBug: 'hold' })).toEqual({ name: 'checkout' });
});
