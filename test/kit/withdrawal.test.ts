/** Tests instances of a service that lose their database. */
import { afterEach, expect, test } from 'vitest';

import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { watchedDatabase } from './health/watched-database.ts';
import type { WatchedDatabase } from './health/watched-database.ts';
import { simService } from './sim.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

test.each(['refuses', 'hangs'])('an instance whose database %s withdraws, unless all do, and returns', async (kind) => {
  cluster = await simCluster({ nodes: 1 });
  const client = cluster.client();
  const databases = [watchedDatabase(cluster), watchedDatabase(cluster)] as const;
  const errors: string[] = [];
  const services = databases.map(({ db }) =>
    simService(cluster, 'orders', { db, onError: (error) => void errors.push(String(error)) }),
  );
  await cluster.run(Promise.all(services.map((each, at) => each.start({ address: `10.0.0.${at}:80` }))));
  await cluster.advance('5s');
  const state = async (): Promise<unknown> => {
    const { instances, owners } = await cluster.run(client.shards('orders').get());
    const registered = await cluster.run(client.services.list('orders', { passing: true }));
    return {
      shards: instances.map(({ lease }) => owners.filter((owner) => owner.lease === lease).length),
      passing: registered.instances.map(({ address }) => address).toSorted(),
    };
  };
  const outage = Promise.withResolvers<void>();
  const fail = (): Promise<void> => (kind === 'hangs' ? outage.promise : Promise.reject(new Error('refused')));
  const before = await cluster.run(client.shards('orders').get());
  for (const database of databases) database.answer = fail;
  await cluster.advance('70s');
  expect(await cluster.run(client.shards('orders').get())).toEqual(before);

  const back = Promise.withResolvers<void>();
  databases[0].answer = () => (kind === 'hangs' ? back.promise : fail());
  databases[1].answer = () => Promise.resolve();
  outage.resolve();
  await cluster.advance('30s');
  expect(await state()).toEqual({ shards: [256], passing: ['10.0.0.1:80'] });

  databases[0].answer = () => Promise.resolve();
  back.resolve();
  await cluster.advance('25s');
  expect(await state()).toEqual({ shards: [128, 128], passing: ['10.0.0.0:80', '10.0.0.1:80'] });
  expect(errors).toEqual([
    expect.stringContaining('keeps its shards, since only 0 of 2 instances are healthy: the database does not answer'),
    expect.stringContaining('keeps its shards, since only 0 of 2 instances are healthy: the database does not answer'),
    expect.stringContaining('leaves its shards to the others: the database does not answer'),
  ]);
  await cluster.run(Promise.all(services.map((each) => each.close())));
});

async function two(): Promise<{ database: WatchedDatabase; passing: () => Promise<number> }> {
  cluster = await simCluster({ nodes: 1 });
  const client = cluster.client();
  const databases = [watchedDatabase(cluster), watchedDatabase(cluster)] as const;
  const services = databases.map(({ db }) => simService(cluster, 'orders', { db, onError: () => undefined }));
  await cluster.run(Promise.all(services.map((each, at) => each.start({ address: `10.0.0.${at}:80` }))));
  await cluster.advance('5s');
  const passing = async (): Promise<number> =>
    (await cluster.run(client.services.list('orders', { passing: true }))).instances.length;
  return { database: databases[0], passing };
}

test('a withdrawn instance that becomes a standby is passing again when its database answers', async () => {
  const { database, passing } = await two();
  database.answer = () => Promise.reject(new Error('refused'));
  await cluster.advance('25s');
  const space = cluster.client().shards('orders');
  await cluster.run(space.join({ instance: 'worker', onAcquire: () => undefined }));
  await cluster.advance('5s');
  expect(await passing()).toBe(1);
  database.answer = () => Promise.resolve();
  await cluster.advance('10s');
  expect(await passing()).toBe(2);
});

test('an instance stays if one query hangs for good, or if its database is slow', async () => {
  const { database, passing } = await two();
  const space = cluster.client().shards('orders');
  const before = await cluster.run(space.get());
  database.answer = () => {
    database.answer = () => Promise.resolve();
    return new Promise(() => undefined);
  };
  await cluster.advance('30s');
  for (const slowMs of [2500, 6000]) {
    database.answer = () => new Promise<void>((resolve) => void cluster.time.schedule(slowMs, resolve));
    await cluster.advance('40s');
  }
  expect([await cluster.run(space.get()), await passing()]).toEqual([before, 2]);
});

test('a database that never answers gets five queries', async () => {
  const { database } = await two();
  database.asked = 0;
  database.answer = () => new Promise(() => undefined);
  await cluster.advance('3m');
  expect(database.asked).toBe(5);
});
