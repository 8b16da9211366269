import { expect, test } from 'vitest';

import { Clusters } from './clusters.ts';

test('a name is in the same cell, whatever the order of the list', async () => {
  const clusters = await Clusters.start('abc');
  await clusters.init('abc');
  for (const list of ['a;b;c', 'c;a;b', 'b1,b2;c;a']) {
    const cells = await clusters.connect(list);
    for (const [name, cluster] of [
      ['customer-43', 'a'],
      ['customer-42', 'b'],
      ['zoé', 'c'],
    ] as const) {
      await clusters.sim.run(cells.of(name).put(name, list));
      expect(await clusters.valueIn(cluster, name)).toBe(list);
    }
    expect(() => cells.of(42 as never)).toThrow('must be a text, not number');
    await clusters.sim.run(cells.close());
    await expect(cells.of('a').get('a')).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  }
});

test('a wrong list is refused with the name of the endpoint', async () => {
  const clusters = await Clusters.start('abcxyzpor');
  await clusters.init('abc');
  await clusters.init('xyz');
  await clusters.copyRecord('b', 'r');
  for (const [list, endpoint, reason] of [
    ['c;a', 'c', 'is cell 2 of 3, but 2 cells were given: add the endpoints of cell 1'],
    ['y;a;c', 'y', 'belongs to another set of cells'],
    ['a;p;c', 'p', 'is no cell'],
    ['a;o;c', 'o', 'has an older version: its cluster has feature level 4'],
    ['a1;a2;c', 'a2', 'and a1 are the same cluster'],
    ['a;b1,b2,p;c', 'p', 'are different clusters'],
    ['a,b;c', 'b', 'are different clusters'],
    ['a;b,r;c', 'r', 'and b are two copies of cell 1'],
    ['a;b;r', 'r', 'and b are two copies of cell 1'],
  ] as const) {
    await expect(clusters.connect(list), list).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      message: expect.stringMatching(new RegExp(`^${endpoint} .*${reason}`, 'u')),
      details: { endpoint },
    });
  }
});

test('a program starts while two cells are down, and finds each in its place later', async () => {
  const clusters = await Clusters.start('abc');
  const { sim } = clusters;
  await clusters.init('abc');
  sim.node('b').crash();
  sim.node('c').pause();
  await expect(clusters.connect('a;b')).rejects.toThrow('add the endpoints of the missing cells');
  const cells = await clusters.connect('c;b;a');
  await sim.run(cells.all[0]!.put('k', '0'));
  expect(cells.describe(1)).toBe('cell 1');

  sim.node('c').resume();
  await expect(sim.run(cells.all[1]!.put('k', 'lost'))).rejects.toMatchObject({ outcome: 'none' });
  expect(await clusters.valueIn('c', 'k')).toBeNull();
  expect(cells.describe(1)).toBe('cell 1 (b)');

  await sim.start();
  await sim.run(Promise.all([cells.all[1]!.put('k', '1'), cells.all[2]!.put('k', '2')]));
  expect([await clusters.valueIn('b', 'k'), await clusters.valueIn('c', 'k')]).toEqual(['1', '2']);
  expect(clusters.warnings).toEqual([]);
});

test('if all cells are down, the program waits for the first one until its timeout', async () => {
  const clusters = await Clusters.start('ab');
  const { sim } = clusters;
  const { id } = await clusters.init('ab');
  for (const node of sim.nodes) node.crash();
  await expect(clusters.connect('a;b')).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
  sim.time.schedule(2000, () => void sim.node('b').start());
  expect((await clusters.connect('a;b')).id).toBe(id);
});

test.each([
  ['y', 'belongs to another set'],
  ['p', 'is no cell'],
  ['o', 'has an older version'],
  ['a', 'are the same cluster'],
])('a cell that was down at the start and turns out to be %s gets no call', async (cluster, reason) => {
  const clusters = await Clusters.start('abxypo');
  await clusters.init('ab');
  await clusters.init('xy');
  clusters.sim.node('b').crash();
  const cells = await clusters.connect('a;b1,b2');
  clusters.routes.set('b1', cluster).set('b2', cluster);
  await expect(clusters.sim.run(cells.all[1]!.put('k', 'x'))).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    outcome: 'none',
    message: expect.stringMatching(new RegExp(`^b[12] .*${reason}`, 'u')),
  });
  expect(await clusters.valueIn(cluster, 'k')).toBeNull();
});

test.each([
  ['another cell', 'a'],
  ['a second copy', 'r'],
])('an endpoint that later belongs to %s is skipped with one warning', async (_, cluster) => {
  const clusters = await Clusters.start('abrd');
  const { sim, routes } = clusters;
  await clusters.init('ab');
  await clusters.copyRecord('b', 'r');
  sim.node('d').crash();
  routes.set('b2', 'd');
  const client = (await clusters.connect('a;b1,b2')).all[1]!;
  await sim.run(client.put('k', 'first'));

  // The client turns to b2 while b1 is down, and has it as its current endpoint then.
  routes.set('b1', 'd').set('b2', 'b');
  await sim.run(client.put('k', 'second'));
  routes.set('b1', 'b').set('b2', cluster);
  await sim.advance('10s');
  for (const value of ['third', 'fourth']) await sim.run(client.put('k', value));
  expect([await clusters.valueIn('b', 'k'), await clusters.valueIn(cluster, 'k')]).toEqual(['fourth', null]);
  expect(clusters.warnings).toEqual([expect.stringMatching(/is not used: b2 /u)]);
});

test('after a broken connection an endpoint is verified at once', async () => {
  const clusters = await Clusters.start('ab');
  await clusters.init('ab');
  const client = (await clusters.connect('a;b')).all[1]!;
  await clusters.sim.run(client.put('k', 'first'));
  clusters.sim.node('b').crash();
  clusters.sim.time.schedule(100, () => clusters.routes.set('b', 'a'));
  await expect(clusters.sim.run(client.get('k'))).rejects.toMatchObject({ code: 'ERR_CONFIG' });
});

test('a running client continues with a restored cell', async () => {
  const clusters = await Clusters.start('abr');
  await clusters.init('ab');
  await clusters.copyRecord('b', 'r');
  const client = (await clusters.connect('a;b1,b2')).all[1]!;
  await clusters.sim.run(client.get('k'));
  clusters.sim.node('b').crash();
  clusters.sim.time.schedule(500, () => clusters.routes.set('b1', 'r'));
  await clusters.sim.run(client.put('k', 'x'));
  expect([await clusters.valueIn('r', 'k'), clusters.warnings]).toEqual(['x', []]);
});

test('a busy client verifies its endpoint every 5 s, and an idle one never', async () => {
  const clusters = await Clusters.start('ab');
  await clusters.init('ab');
  const cells = await clusters.connect('a;b');
  clusters.calls.length = 0;
  for (let i = 0; i < 19; i++) {
    await clusters.sim.run(cells.all[0]!.list());
    await clusters.sim.advance('1s');
  }
  expect(clusters.calls.filter((call) => call !== 'a list')).toEqual(
    Array.from({ length: 4 }, () => ['a cluster', 'a get']).flat(),
  );
});
