/** The DHT of whole nodes through restarts, deploys and wrong clocks, on virtual time. */
import { afterEach, describe, expect, test } from 'vitest';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';

const WEEK_MS = 7 * 86_400_000;

let cluster: SimCluster;
afterEach(() => cluster.close());

async function agents(...names: string[]): Promise<SimNode[]> {
  const added = names.map((name) => cluster.add(name, { role: 'agent' }));
  for (const agent of added) agent.options = { ...agent.options, join: ['n1:1'] };
  await cluster.run(Promise.all(added.map((agent) => agent.start())));
  await cluster.advance('2s');
  return added;
}

async function putValues(at: SimNode, count: number): Promise<string[]> {
  const keys = Array.from({ length: count }, (_, i) => `key${i}`);
  for (const key of keys) await cluster.run(at.node.dht.put(key, 'value'));
  return keys;
}

async function missing(at: SimNode, keys: readonly string[]): Promise<string[]> {
  const lost = [];
  for (const key of keys) if ((await cluster.run(at.node.dht.get(key))).record === null) lost.push(key);
  return lost;
}

async function providers(at: SimNode, name = 'service/payments'): Promise<string[]> {
  return (await cluster.run(at.node.dht.providers(name))).records.map(({ id }) => id).toSorted();
}

const idsOf = (nodes: readonly SimNode[]): string[] => nodes.map(({ node }) => node.id).toSorted();
const host = (at: SimNode): Promise<void> => cluster.run(at.node.dht.host('payments', at.name, '{}'));

describe('values', () => {
  test.each([
    ['close', 100],
    ['crash', 10],
  ] as const)('survive a rolling restart, a second apart (%s)', async (stop, count) => {
    cluster = await simCluster({ seed: 1 });
    await cluster.advance('2s');
    const keys = await putValues(cluster.node('n1'), count);
    for (const node of cluster.nodes) {
      await cluster.run(Promise.resolve(node[stop]()));
      await cluster.start();
      await cluster.advance('1s');
    }
    expect(await missing(cluster.node('n1'), keys)).toEqual([]);
  });

  test('reach a new agent, which has them when all members are killed', async () => {
    cluster = await simCluster({ seed: 2 });
    await cluster.advance('2s');
    const members = [...cluster.nodes];
    const keys = await putValues(members[0]!, 5);
    const [agent] = await agents('a1');
    for (const member of members) member.crash();
    expect(await missing(agent!, keys)).toEqual([]);
  });

  test('are found until their TTL ends, and not after it', async () => {
    cluster = await simCluster({ seed: 3 });
    await cluster.advance('2s');
    await cluster.run(cluster.node('n1').node.dht.put('key', 'value', { ttlMs: 5000 }));
    await cluster.advance(4500);
    for (const node of cluster.nodes) expect(await missing(node, ['key'])).toEqual([]);
    await cluster.advance(500);
    for (const node of cluster.nodes) expect(await missing(node, ['key'])).toEqual(['key']);
  });

  test('that were replaced do not return when the newer value expires', async () => {
    cluster = await simCluster({ seed: 1 });
    const names = Array.from({ length: 23 }, (_, at) => `a${at}`);
    const n1 = cluster.node('n1');
    await agents(...names.slice(0, 17));
    const keys = await putValues(n1, 10);
    await agents(...names.slice(17));
    for (const key of keys) await cluster.run(n1.node.dht.put(key, 'newer', { ttlMs: 5000 }));
    // Longer than the tolerance for clocks, and than a round of upkeep.
    await cluster.advance('70s');
    expect(await missing(n1, keys)).toEqual(keys);
    expect(await missing(n1, await putValues(n1, 10))).toEqual([]);
  });

  test('beyond the share of a node get ERR_QUOTA with the limit, until others expire', async () => {
    cluster = await simCluster({ seed: 4, nodes: 1 });
    await cluster.advance('1s');
    const { dht } = cluster.node('n1').node;
    // The record of the node itself counts, too.
    for (let i = 1; i < 1024; i++) await dht.put(`key${i}`, 'value', { ttlMs: 2000 });
    await expect(dht.put('more', 'value')).rejects.toMatchObject({ code: 'ERR_QUOTA', details: { limit: 1024 } });
    await cluster.advance('2s');
    expect(await dht.put('more', 'value')).toMatchObject({ stored: 1 });
  });
});

describe('providers', () => {
  test('that were killed are not listed, also by a node that has never known them', async () => {
    cluster = await simCluster({ seed: 5, nodes: 1 });
    const [killed, ...running] = await agents('a1', 'a2', 'a3');
    for (const agent of [killed!, ...running]) await host(agent);
    await cluster.advance('2s');
    expect(await providers(cluster.node('n1'))).toHaveLength(3);
    killed!.crash();
    await cluster.advance('30s');
    for (const at of [cluster.node('n1'), ...(await agents('a4'))]) expect(await providers(at)).toEqual(idsOf(running));
  });

  test('of a killed process are withdrawn by the next process of that node', async () => {
    cluster = await simCluster({ seed: 6 });
    const [reader, silent, again] = cluster.nodes as [SimNode, SimNode, SimNode];
    for (const node of [silent, again]) await host(node);
    await cluster.advance('2s');
    for (const node of [silent, again]) node.crash();
    await cluster.start();
    await host(again);
    await cluster.advance('5s');
    expect(await providers(reader)).toEqual(idsOf([again]));
  });
});

describe.each([WEEK_MS, -WEEK_MS])('with a clock that is off by %i ms', (offMs) => {
  test('a member and an agent put and find values, before and after the correction', async () => {
    cluster = await simCluster({ seed: 7 });
    const members = [...cluster.nodes];
    const wrong = [cluster.node('n3'), cluster.add('a1', { role: 'agent' })];
    await cluster.run(wrong[0]!.close());
    for (const jumpMs of [offMs, -offMs]) {
      for (const node of wrong) node.jumpClock(jumpMs);
      for (const node of wrong) if (!node.alive) await cluster.run(node.start());
      await cluster.advance('5s');
      for (const node of wrong) {
        expect(await cluster.run(node.node.dht.put('key', node.name))).toMatchObject({ stored: 4 });
        expect(await missing(node, ['key'])).toEqual([]);
        expect(await providers(node, 'group/1')).toEqual(idsOf(members));
      }
    }
  });

  test('the only member replaces its records after the correction', async () => {
    cluster = await simCluster({ seed: 8, nodes: 1 });
    const member = cluster.node('n1');
    member.jumpClock(offMs);
    await host(member);
    await putValues(member, 1);
    await cluster.advance('31s');
    member.jumpClock(-offMs);
    await cluster.advance('31s');
    const [agent] = await agents('a1');
    expect(await providers(agent!)).toEqual(idsOf([member]));
    expect(await cluster.run(member.node.dht.put('key0', 'new'))).toMatchObject({ stored: 2 });
  });
});
