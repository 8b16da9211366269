/** Tests sharding with real nodes: embedded, and over HTTP. */

import { afterAll, beforeAll, expect, test } from 'vitest';

import { connect, owned, put } from '../../../src/client/index.ts';
import type { Client, Shard, ShardInstance } from '../../../src/client/index.ts';
import { startNode } from '../../../src/index.ts';
import type { EmbeddedNode } from '../../../src/index.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';
import { failure } from '../fake-time.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
const clients: Record<string, Client> = {};

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
  clients['embedded'] = node.client();
  await node.put('a', '1');
  const [member] = await node.members.list();
  clients['http'] = connect(member!.http!);
});

afterAll(async () => {
  await Promise.all(Object.values(clients).map((client) => client.close()));
  await node.close();
});

for (const way of ['embedded', 'http']) {
  test(`${way}: two instances share the shards, and a call finds its owner`, async () => {
    const client = clients[way]!;
    const space = client.shards(`orders-${way}`);
    expect(await space.create({ shards: 64, stabilizationTime: '50ms', maxMovingRatio: 1 })).toBe(true);
    expect(await space.create({ shards: 64, drainTimeout: '1m' })).toBe(false);
    expect(await space.get()).toMatchObject({ shards: 64, stabilizationMs: 50, drainTimeoutMs: 60_000, paused: false });
    expect((await client.shardSpaces()).map(({ space: name }) => name)).toContain(`orders-${way}`);

    const joined = (address: string): Promise<ShardInstance> =>
      space.join({ instance: address, address, onAcquire: () => undefined });
    const first = await joined('a:1');
    await expect.poll(() => first.owned.length, { timeout: 5000 }).toBe(64);
    const second = await joined('b:1');
    await expect.poll(() => [first.owned.length, second.owned.length], { timeout: 5000 }).toEqual([32, 32]);

    const instances: Record<string, ShardInstance> = { 'a:1': first, 'b:1': second };
    const call = (key: string): Promise<Shard> =>
      space.route(key, ({ address }) => instances[address]!.run(key, (shard) => shard));
    const shards = await Promise.all(Array.from({ length: 40 }, (_, i) => call(`${i}`)));
    expect(new Set(shards).size).toBeGreaterThan(20);

    // A write that only the owner can make.
    const [shard] = first.owned as [Shard];
    const write = { if: [owned(shard)], then: [put('state', 'paid')] };
    expect((await client.txn(write)).succeeded).toBe(true);
    await space.move(shard.number, 'b:1');
    await expect.poll(async () => (await client.txn(write)).succeeded).toBe(false);
    // The owner has already stopped.
    expect(shard.signal.aborted).toBe(true);

    // Hands over the shards within the time limit of the test, so not by the drain timeout.
    await first.close();
    await expect.poll(() => second.owned.length).toBe(64);
    expect(await failure(space.delete())).toMatchObject({ code: 'ERR_SHARDS_IN_USE' });
    await second.close();
    expect((await space.get()).instances).toEqual([]);
    expect(await space.delete()).toBe(true);
    expect(await failure(space.get())).toMatchObject({ code: 'ERR_NOT_FOUND' });
    expect(await failure(space.pause())).toMatchObject({ code: 'ERR_NOT_FOUND' });
  });
}
