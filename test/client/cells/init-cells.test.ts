import { expect, test } from 'vitest';

import { CELL_KEY } from '../../../src/client/cells/cell-record.ts';
import { readCellRecord } from '../../../src/client/cells/cell-tools.ts';
import { del, delPrefix, put } from '../../../src/client/index.ts';
import { Clusters } from './clusters.ts';

async function placesOf(clusters: Clusters, names: string): Promise<string[]> {
  const records = await clusters.sim.run(
    Promise.all(names.split('').map((name) => readCellRecord(clusters.client(name)))),
  );
  return records.map((record) => (record === null ? '-' : `${record.index}/${record.count}`));
}

test('cells are numbered in the given order, and a repetition in another order changes nothing', async () => {
  const clusters = await Clusters.start('abc');
  const first = await clusters.init('bca');
  const again = await clusters.init('abc', { onWritten: () => expect.unreachable() });
  expect(await placesOf(clusters, 'abc')).toEqual(['2/3', '0/3', '1/3']);
  expect([again.id, again.describe(0)]).toEqual([first.id, 'cell 0 (b)']);
});

test.each([1, 2])('an init that ended after %i records is completed in its own order', async (records) => {
  const clusters = await Clusters.start('abcd');
  let written = 0;
  const onWritten = (): void => {
    if (++written === records) throw new Error('interrupted');
  };
  await expect(clusters.init('abc', { onWritten })).rejects.toThrow('interrupted');
  await expect(clusters.connect('a;b;c')).rejects.toThrow('is no cell');
  const unwritten = 'abc'.charAt((await placesOf(clusters, 'abc')).indexOf('-'));
  await expect(clusters.init('abc'.replace(unwritten, 'd'))).rejects.toThrow('d is no cell of set');
  await clusters.init('cba');
  expect(await placesOf(clusters, 'abcd')).toEqual(['0/3', '1/3', '2/3', '-']);
});

test.each([1, 2, 3, 4])('inits in three orders at once make one set, seed %i', async (seed) => {
  const clusters = await Clusters.start('abc', seed);
  const sets = await clusters.sim.run(Promise.all(['abc', 'cba', 'bca'].map((order) => clusters.beginInit(order))));
  expect(new Set(sets.map((cells) => `${cells.id} ${cells.describe(0)} ${cells.describe(1)}`)).size).toBe(1);
  expect((await placesOf(clusters, 'abc')).toSorted()).toEqual(['0/3', '1/3', '2/3']);
});

test('of two inits that share a cluster, one is refused', async () => {
  const clusters = await Clusters.start('abc');
  const results = await clusters.sim.run(Promise.allSettled([clusters.beginInit('ab'), clusters.beginInit('bc')]));
  expect(results.filter(({ status }) => status === 'rejected')).toMatchObject([{ reason: { code: 'ERR_CONFIG' } }]);
});

test('a list with an older cluster, a repeated one or one that is down gets no record', async () => {
  const clusters = await Clusters.start('abo');
  await expect(clusters.init('ao')).rejects.toThrow('o has an older version');
  await expect(clusters.init('aba')).rejects.toThrow('are the same cluster');
  clusters.sim.node('b').crash();
  await expect(clusters.init('ab')).rejects.toMatchObject({ message: expect.stringMatching(/^b\b/u) });
  expect(await placesOf(clusters, 'a')).toEqual(['-']);
});

test('an empty cluster replaces a cell only on request', async () => {
  const clusters = await Clusters.start('abcd');
  const { id } = await clusters.init('abc');
  await expect(clusters.init('adc')).rejects.toThrow(`d is no cell of set ${id}, which lacks cell 1`);
  await clusters.init('dac', { replaceLost: true });
  expect((await clusters.connect('a;c;d')).describe(1)).toBe('cell 1 (d)');
});

test('no ordinary write changes the record', async () => {
  const clusters = await Clusters.start('ab');
  await clusters.init('ab');
  const client = clusters.client('a');
  const before = await clusters.sim.run(client.get(CELL_KEY));
  const condition = before!.modRevision;
  for (const write of [
    () => client.put(CELL_KEY, 'x'),
    () => client.put(CELL_KEY, 'x', { condition }),
    () => client.put(CELL_KEY, 'x', { condition: 'absent', ttl: '1s' }),
    () => client.delete(CELL_KEY),
    () => client.delete(CELL_KEY, { condition }),
    () => client.txn({ then: [put(CELL_KEY, 'x')] }),
    () => client.txn({ then: [del(CELL_KEY)] }),
  ]) {
    await expect(clusters.sim.run<unknown>(write())).rejects.toMatchObject({ code: 'ERR_BAD_KEY' });
  }
  for (const prefix of ['_', '_kvorum/', '_kvorum/c', CELL_KEY]) {
    await clusters.sim.run(client.deleteRange({ prefix }));
    await clusters.sim.run(client.txn({ then: [delPrefix(prefix)] }));
  }
  expect(await clusters.sim.run(client.deleteRange({ start: CELL_KEY, end: `${CELL_KEY}\0` }))).toMatchObject({
    deleted: 0,
  });
  expect(await clusters.sim.run(client.get(CELL_KEY))).toEqual(before);
});

test.each([16, 32])('a space of %i shards needs feature level 5, and survives a restart', async (shards) => {
  const clusters = await Clusters.start('ao');
  const { sim } = clusters;
  const old = clusters.client('o').shards('small');
  const refusal = {
    code: 'ERR_FEATURE_LEVEL',
    message: expect.stringContaining('fewer than 64 shards needs feature level 5'),
  };
  await expect(sim.run(old.create({ shards }))).rejects.toMatchObject(refusal);
  await expect(sim.run(old.join({ shards, onAcquire: () => undefined }))).rejects.toMatchObject(refusal);

  const space = clusters.client('a').shards('small');
  const acquired = new Set<number>();
  await sim.run(space.join({ shards, onAcquire: ({ number }) => void acquired.add(number) }));
  await sim.until(() => acquired.size === shards, 'the instance has all shards');
  const { owners } = await sim.run(space.get());
  expect(owners).toHaveLength(shards);
  await sim.run(sim.node('a').close());
  await sim.start();
  expect((await sim.run(space.get())).owners).toEqual(owners);
});
