/** Snapshots of whole simulated clusters: saved under load, and restored as new clusters. */
import { expect, test } from 'vitest';
import type { Client } from '../../../src/client/client.ts';
import { StateDigest } from '../../machine/state-digest.ts';
import { Machine } from '../../../src/machine/machine.ts';
import { decodeMeta, encodeMeta, metaKey } from '../../../src/machine/meta.ts';
import { createClusterFrom, type NewCluster } from '../../../src/node/backup/new-cluster.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { seededKey } from '../../../src/testing/seeded-key.ts';
import { MemoryView } from '../../support/kv/memory-view.ts';
import { addNode, begin, clusterOfToday, originOf, save } from '../../support/simulated-backup.ts';

/** Writes random keys, counters and locks until `isDone`. Returns the number of writes. */
async function work(client: Client, random: SimCluster['random'], isDone: () => boolean): Promise<number> {
  let writes = 0;
  while (!isDone()) {
    const key = `k${random.between(0, 30)}`;
    const kind = random.between(0, 5);
    if (kind === 0) await client.delete(key);
    else if (kind === 1) await client.counter(key).add(1);
    else if (kind === 2) await (await client.lock(key, { wait: '5s' })).release();
    else await client.put(key, 'x'.repeat(random.between(0, 3000)));
    writes++;
  }
  return writes;
}

test.each([1, 2])('a snapshot saved under load equals a replay of the log up to its index (seed %i)', async (seed) => {
  const cluster = await clusterOfToday(seed);
  let isDone = false;
  const clients = [cluster.client(), cluster.client()];
  const working = clients.map((client) => work(client, cluster.random.fork(), () => isDone));
  await cluster.advance(300);
  const follower = cluster.nodes.find((node) => node !== cluster.leader)!;
  const file = await save(cluster, follower.name);
  isDone = true;
  const writes = await cluster.run(Promise.all(working));
  expect(Math.min(...writes)).toBeGreaterThan(20);
  follower.crash();

  const { header, records } = await originOf(file);
  const saved = new StateDigest();
  for await (const chunk of records) for (const record of chunk) saved.add(record);

  const store = await openMemoryStore({ disk: follower.disk });
  const { log } = store;
  const view = new MemoryView();
  const machine = new Machine(view);
  machine.restored();
  for (const entry of log.entries(1, header.index + 1, Infinity)) machine.apply(entry);
  machine.writeMeta();
  expect(machine.appliedIndex).toBe(header.index);
  expect(header).toMatchObject({ revision: machine.revision, time: machine.time, term: machine.appliedTerm });
  // A backup has the level of 0.5.0, whose backup jobs must be able to check it.
  view.put(metaKey(), encodeMeta({ ...decodeMeta(view.get(metaKey())!), featureLevel: 6 }));
  const replayed = new StateDigest();
  for (const record of view.records()) replayed.add(record);
  expect(saved.value()).toBe(replayed.value());
  cluster.close();
});

/** Numbers that callers of a cluster get. */
async function numbersOf(cluster: SimCluster, client: Client): Promise<Record<string, number>> {
  const lock = await cluster.run(client.lock('orders', { wait: '30s' }));
  const numbers = { fence: lock.token, lease: Number(lock.lease) };
  await cluster.run(lock.release());
  const { revision } = await cluster.run(client.put('last', 'x'));
  return { ...numbers, revision };
}

test('no revision, token or lease of a restored cluster was given by the old one, which went on', async () => {
  const cluster = await clusterOfToday(7);
  const client = cluster.client();
  await cluster.run(client.put('kept', 'yes'));
  await numbersOf(cluster, client);
  const file = await save(cluster, 'n2');
  const atSave = await cluster.run(client.put('later', 'lost'));
  let isDone = false;
  const working = work(client, cluster.random.fork(), () => isDone);
  await cluster.advance(500);
  isDone = true;
  await cluster.run(working);
  let largest = await numbersOf(cluster, client);
  expect(largest['revision']).toBeGreaterThan(atSave.revision);

  for (const name of ['m1', 'm2']) {
    const { node, founded } = await begin(cluster, name, await originOf(file));
    expect(founded.clusterId).not.toBe(cluster.node('n1').node.clusterId);
    const call = <T>(action: (node: SimCluster['nodes'][number]['node']) => Promise<T>): Promise<T> =>
      cluster.run(node.call(action));
    expect((await call((one) => one.get('kept'))).entry).not.toBeNull();
    expect((await call((one) => one.get('later'))).entry).toBeNull();
    const held = await call((one) => one.locks.acquire('orders', { ttlMs: 10_000 }));
    const written = await call((one) => one.put('first', 'x'));
    const numbers = { fence: held.token, lease: Number(held.lease), revision: written.revision };
    expect(written.revision).toBe(founded.nextRevision);
    for (const [kind, number] of Object.entries(numbers)) expect(number, kind).toBeGreaterThan(largest[kind]!);
    // The second restore of the same file also exceeds the first one.
    largest = numbers;
  }
  cluster.close();
});

test('other nodes join a restored cluster, and members of the old one cannot', async () => {
  const cluster = await clusterOfToday(8);
  const client = cluster.client();
  await cluster.run(client.put('kept', 'yes'));
  const file = await save(cluster, 'n1');
  for (const node of cluster.nodes) node.crash();
  const { node } = await begin(cluster, 'm1', await originOf(file));
  const joining = addNode(cluster, 'm2', { join: [node.address] });
  void joining.start();
  await cluster.until(() => joining.state === 'running' && joining.node.readiness().ready, 'm2 is ready');
  const { entry } = await cluster.run(joining.call((one) => one.get('kept')));
  expect(entry).toMatchObject({ createRevision: 2 });

  const old = cluster.node('n2');
  old.options = { ...old.options, initialCluster: { n2: 'n2:1', m1: 'm1:1' } };
  void old.start();
  await cluster.advance(5000);
  expect(old.state === 'running' && old.node.readiness().ready).toBe(false);
  expect(node.node.cluster().members.map(({ name }) => name)).toEqual(['m1', 'm2']);
  cluster.close();
});

/** Restores this file while the clock shows `wallTime`. */
async function restoreAt(file: Buffer, wallTime: number, above: number | null): Promise<NewCluster> {
  return await createClusterFrom(await openMemoryStore(), await originOf(file), {
    name: 'm1',
    address: 'm1:1',
    startId: 'm1',
    above,
    createKey: () => Promise.resolve(seededKey(new Uint8Array(32).fill(1))),
    wallTime: () => wallTime,
  });
}

test('a clock that is wrong is refused, unless a number is given', async () => {
  const cluster = await clusterOfToday(9);
  const { revision } = await cluster.run(cluster.client().put('kept', 'yes'));
  const file = await save(cluster, 'n1');
  const { time } = (await originOf(file)).header;
  const refusal = { code: 'ERR_CONFIG', message: expect.stringContaining('the clock is wrong') };
  for (const wallTime of [0, time - 60_000])
    await expect(restoreAt(file, wallTime, null)).rejects.toMatchObject(refusal);
  await expect(restoreAt(file, time - 5000, null)).resolves.toMatchObject({ revision });
  await expect(restoreAt(file, 0, 10 ** 15)).resolves.toMatchObject({ revision, nextRevision: 10 ** 15 + 1 });
  cluster.close();
});

test.each([
  { clock: 'a little behind the state', aheadMs: -5000, above: null },
  { clock: 'a year behind the state', aheadMs: -365 * 86_400_000, above: 1000 },
  { clock: 'right, but far below the given number', aheadMs: 3_600_000, above: 10 ** 15 },
])('the same file restored twice gives no number twice, with a clock that is $clock', async ({ aheadMs, above }) => {
  const cluster = await clusterOfToday(11);
  await cluster.run(cluster.client().put('kept', 'yes'));
  const file = await save(cluster, 'n1');
  const wallTime = (await originOf(file)).header.time + aheadMs;
  const first = await restoreAt(file, wallTime, above);
  const second = await restoreAt(file, wallTime + 1000, above);
  // A number for each microsecond between them.
  expect(second.nextRevision).toBeGreaterThanOrEqual(first.nextRevision + 10 ** 6);
  cluster.close();
});

test('a restore from a cluster whose numbers are ahead of the clock exceeds them as well', async () => {
  const cluster = await clusterOfToday(10);
  await cluster.run(cluster.client().put('a', '1'));
  const { node } = await begin(cluster, 'm1', await originOf(await save(cluster, 'n1')), 2 * 10 ** 14);
  const file = await save(cluster, 'm1');
  let last = 0;
  for (let i = 0; i < 20; i++) last = (await cluster.run(node.call((one) => one.put('a', '2')))).revision;
  expect(last).toBeGreaterThan(2 * 10 ** 14);
  const { founded } = await begin(cluster, 'm2', await originOf(file));
  expect(founded.nextRevision).toBeGreaterThan(last);
  cluster.close();
});
