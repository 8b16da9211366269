/** Work sharding of whole nodes on virtual time. */
import type { Registry } from 'prom-client';
import { afterEach, describe, expect, it } from 'vitest';
import type { KvorumError, KvorumNode } from '../../../src/index.ts';
import type { ShardSyncAnswer, ShardUpdate } from '../../../src/api/shards.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { failure } from '../outcomes.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

function on<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
  return cluster.run(node.call(action));
}

function follower(): SimNode {
  return cluster.nodes.find((node) => node.alive && node !== cluster.leader)!;
}

function byNumber(a: number, b: number): number {
  return a - b;
}

/** Instance that syncs like a worker without a map stream. */
class Worker {
  readonly name: string;
  lease = '';
  last: ShardSyncAnswer = { ttlMs: 0, time: 0, clockMs: 0, version: 0, owned: [], draining: [] };

  constructor(name: string) {
    this.name = name;
  }

  async join(options: { readonly ttlMs?: number; readonly drainTimeoutMs?: number } = {}): Promise<this> {
    const { lease } = await on(follower(), (node) => node.shards.join('orders', { name: this.name, ...options }));
    this.lease = lease;
    return this;
  }

  async sync(release: 'releases' | 'keeps' = 'releases', node: SimNode = follower()): Promise<ShardSyncAnswer> {
    const released = release === 'releases' ? this.last.draining : [];
    const { lease, last } = this;
    const answer = await on(node, (one) => one.shards.sync('orders', { lease, seenVersion: last.version, released }));
    if (answer.version >= last.version) this.last = answer;
    return answer;
  }
}

async function syncFor(ms: number, workers: readonly Worker[], every = 500): Promise<void> {
  for (const until = cluster.now + ms; cluster.now < until;) {
    for (const worker of workers) await worker.sync();
    await cluster.advance(every);
  }
}

describe('a shard space', () => {
  it('is created by the first instance, which gets all shards after a second', async () => {
    cluster = await simCluster({ seed: 1 });
    const worker = await new Worker('a').join();
    expect((await worker.sync()).owned).toEqual([]);
    await cluster.advance(1100);
    const { owned, draining, version } = await worker.sync();
    expect(owned).toHaveLength(256);
    expect(draining).toEqual([]);
    const map = await on(cluster.nodes[2]!, (node) => node.shards.get('orders'));
    expect(map).toMatchObject({
      space: 'orders',
      shards: 256,
      version,
      instances: [{ name: 'a', lease: worker.lease }],
    });
    expect(map.owners[7]).toMatchObject({ shard: 7, lease: worker.lease, token: owned[7]?.token, draining: false });
    expect(await on(follower(), (node) => node.shards.list())).toMatchObject([{ space: 'orders', shards: 256 }]);
    const registry = await on(follower(), (node) => Promise.resolve(node.registry as Registry));
    const metrics = await registry.metrics();
    expect(metrics).toContain('kvorum_shards{space="orders",state="owned"} 256');
    expect(metrics).toContain('kvorum_shards{space="orders",state="unowned"} 0');
    expect(metrics).toContain('kvorum_shard_instances{space="orders"} 1');
  });

  it('divides its shards again when an instance joins, and when one dies', async () => {
    cluster = await simCluster({ seed: 2 });
    const [a, b] = [await new Worker('a').join(), await new Worker('b').join()];
    await syncFor(2000, [a, b]);
    // The shards may have been granted between the last syncs of the two.
    await a.sync();
    expect([a.last.owned.length, b.last.owned.length]).toEqual([128, 128]);
    const c = await new Worker('c').join();
    await syncFor(12_000, [a, b, c]);
    expect([a, b, c].map(({ last }) => last.owned.length).toSorted(byNumber)).toEqual([85, 85, 86]);
    const since = cluster.now;
    while ((await on(follower(), (node) => node.shards.get('orders'))).instances.length === 3)
      await syncFor(100, [a, b], 100);
    expect(cluster.now - since).toBeLessThan(5600);
    await syncFor(500, [a, b]);
    expect(a.last.owned.length + b.last.owned.length).toBe(256);
    expect(await failure(c.sync())).toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
  });

  it('an instance that leaves hands over each shard with its release, and its lease ends', async () => {
    cluster = await simCluster({ seed: 3 });
    const [a, b] = [await new Worker('a').join(), await new Worker('b').join()];
    await syncFor(2000, [a, b]);
    expect(await on(follower(), (node) => node.shards.leave('orders', a.lease))).toMatchObject({ left: true });
    expect((await a.sync('keeps')).draining).toHaveLength(128);
    const [first, ...others] = a.last.draining;
    const { lease, last } = a;
    await on(follower(), (node) =>
      node.shards.sync('orders', { lease, seenVersion: last.version, released: [first!] }),
    );
    expect((await b.sync()).owned).toContainEqual({ shard: first!.shard, token: expect.any(Number) as number });
    const answer = await failure(
      on(follower(), async (node) => {
        await node.shards.sync('orders', { lease, seenVersion: last.version, released: others });
        await node.leases.get(lease);
      }),
    );
    expect(answer.code).toBe('ERR_LEASE_NOT_FOUND');
    expect((await b.sync()).owned).toHaveLength(256);
  });

  it('an instance that leaves with its last sync hands over all shards with one commit', async () => {
    cluster = await simCluster({ seed: 3 });
    const [a, b] = [await new Worker('a').join(), await new Worker('b').join()];
    await syncFor(2000, [a, b]);
    const { lease } = a;
    const last = await a.sync();
    expect(last.owned).toHaveLength(128);
    const request = { lease, seenVersion: last.version, released: last.owned, leaving: true };
    const answer = await on(follower(), (node) => node.shards.sync('orders', request));
    expect([answer.owned, answer.draining]).toEqual([[], []]);
    expect((await failure(a.sync())).code).toBe('ERR_LEASE_NOT_FOUND');
    expect((await b.sync()).owned).toHaveLength(256);
    const wrong = { ...request, leaving: 'yes' as unknown as boolean };
    expect(await failure(on(follower(), (node) => node.shards.sync('orders', wrong)))).toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
    });
  });

  it('takes a shard from an owner that does not finish, after its drain timeout', async () => {
    cluster = await simCluster({ seed: 4 });
    const a = await new Worker('a').join({ drainTimeoutMs: 2000 });
    await cluster.advance(1100);
    await a.sync();
    const b = await new Worker('b').join();
    await on(follower(), (node) => node.shards.move('orders', { shard: 5, to: 'b' }));
    await a.sync('keeps');
    // This sync acknowledges the drain.
    await a.sync('keeps');
    const acknowledged = cluster.now;
    const ownerOf5 = async (): Promise<string | null> =>
      (await on(follower(), (node) => node.shards.get('orders'))).owners[5]?.lease ?? null;
    while ((await ownerOf5()) === a.lease) {
      await a.sync('keeps');
      await b.sync();
      await cluster.advance(50);
    }
    expect(cluster.now - acknowledged).toBeGreaterThanOrEqual(2000);
    expect(cluster.now - acknowledged).toBeLessThan(2500);
    expect(await ownerOf5()).toBe(b.lease);
  });

  it('a new leader continues a drain, and takes longer, never shorter', async () => {
    cluster = await simCluster({ seed: 5 });
    const a = await new Worker('a').join({ ttlMs: 20_000, drainTimeoutMs: 3000 });
    await cluster.advance(1100);
    await a.sync();
    await new Worker('b').join({ ttlMs: 20_000 });
    await on(follower(), (node) => node.shards.move('orders', { shard: 5, to: 'b' }));
    await a.sync('keeps');
    await a.sync('keeps');
    const acknowledged = cluster.now;
    await cluster.advance(1500);
    cluster.leader!.crash();
    const ownerOf5 = async (): Promise<string | null> =>
      (await on(follower(), (node) => node.shards.get('orders'))).owners[5]?.lease ?? null;
    while (cluster.leader === null) await cluster.advance(10);
    const elected = cluster.now;
    while ((await ownerOf5()) === a.lease) await cluster.advance(50);
    expect(cluster.now - acknowledged).toBeGreaterThan(4000);
    expect(cluster.now - elected).toBeGreaterThanOrEqual(2900);
    expect(cluster.now - elected).toBeLessThan(3600);
  });

  it('can be watched: the whole map first, and then the changes', async () => {
    cluster = await simCluster({ seed: 6 });
    const updates: ShardUpdate[] = [];
    const node = await on(follower(), (one) => Promise.resolve(one));
    const watch = node.shards.watch('orders');
    const reading = (async () => {
      for await (const update of watch) updates.push(update);
    })();
    await cluster.advance(100);
    expect(updates).toMatchObject([{ shards: 0, version: 0, since: null }]);
    const a = await new Worker('a').join();
    await cluster.advance(1200);
    const b = await new Worker('b').join();
    await cluster.advance(50);
    await on(follower(), (one) => one.shards.move('orders', { shard: 9, to: b.lease }));
    await cluster.advance(50);
    const [, whole, ...changes] = updates;
    expect(whole).toMatchObject({ since: null, shards: 256 });
    const last = changes.at(-1)!;
    expect(last).toMatchObject({ since: changes.at(-2)?.version, instances: [], left: [] });
    expect(last.owners).toEqual([expect.objectContaining({ shard: 9, lease: a.lease, draining: true, next: b.lease })]);
    watch.close();
    await reading;
  });

  it('its owner can write to the store on condition that it still owns the shard', async () => {
    cluster = await simCluster({ seed: 7 });
    const a = await new Worker('a').join();
    await cluster.advance(1100);
    await a.sync();
    const { token } = a.last.owned[3]!;
    const write = (value: number, shard = 3): Promise<boolean> =>
      on(follower(), async (node) => {
        const { succeeded } = await node.txn({
          if: [{ target: 'shard', space: 'orders', shard, operator: '=', value }],
          then: [{ put: { key: 'orders/3', value: 'paid' } }],
        });
        return succeeded;
      });
    expect(await write(token)).toBe(true);
    expect(await write(token + 1)).toBe(false);
    expect(await write(token, 300)).toBe(false);
    await on(follower(), (node) => node.shards.leave('orders', a.lease, { abandon: true }));
    expect(await write(token)).toBe(false);
  });
});

describe('the lease of an instance', () => {
  it('is renewed in an entry that many instances share, while their shards stay', async () => {
    cluster = await simCluster({ seed: 7 });
    const workers = await Promise.all(Array.from({ length: 20 }, (_, i) => new Worker(`w${i}`).join()));
    for (let i = 0; i < 20; i++) {
      await Promise.all(workers.map((worker) => worker.sync()));
      await cluster.advance(500);
    }
    // The id of a lease is the index of its entry.
    const index = async (): Promise<number> =>
      Number((await on(follower(), (node) => node.leases.grant({ ttlMs: 60_000 }))).id);
    const before = await index();
    await Promise.all(workers.map((worker) => worker.sync()));
    expect((await index()) - before).toBe(2);
  });

  it('names the instance as its owner', async () => {
    cluster = await simCluster({ seed: 9 });
    const { lease } = await new Worker('shop-1').join();
    const owner = { shardSpace: 'orders', instance: 'shop-1' };
    expect(await on(follower(), (node) => node.leases.get(lease))).toMatchObject({ owner });
    expect((await on(follower(), (node) => node.inspect.leases())).leases).toMatchObject([{ id: lease, owner }]);
  });

  it('lasts after a revocation until the instance has released its shards', async () => {
    cluster = await simCluster({ seed: 9 });
    const [a, b] = [await new Worker('a').join(), await new Worker('b').join()];
    await syncFor(2000, [a, b]);
    await on(follower(), (node) => node.leases.revoke(a.lease));
    const map = await on(follower(), (node) => node.shards.get('orders'));
    expect(map.owners.filter(({ lease }) => lease === a.lease)).toHaveLength(128);
    expect((await a.sync('keeps')).draining).toHaveLength(128);
    await a.sync();
    expect(await failure(a.sync())).toMatchObject({ code: 'ERR_LEASE_NOT_FOUND' });
    expect((await b.sync()).owned).toHaveLength(256);
  });
});

describe('a transaction that no frame can carry', () => {
  it('is refused, and no node stops', async () => {
    cluster = await simCluster({ seed: 11 });
    const value = new Uint8Array(1024 * 1024);
    const steps = Array.from({ length: 20 }, (_, i) => ({ put: { key: `k${i}`, value } }));
    // oxlint-disable-next-line unicorn/no-thenable
    expect(await failure(on(follower(), (node) => node.txn({ then: steps })))).toMatchObject({ code: 'ERR_TOO_LARGE' });
    await cluster.advance(1000);
    expect(cluster.nodes.map(({ state }) => state)).toEqual(['running', 'running', 'running']);
  });
});

describe('invalid arguments', () => {
  it('are refused with a code and a remedy', async () => {
    cluster = await simCluster({ seed: 8, nodes: 1 });
    const [node] = cluster.nodes;
    const call = (action: (node: KvorumNode) => Promise<unknown>): Promise<KvorumError> => failure(on(node!, action));
    const code = async (action: (node: KvorumNode) => Promise<unknown>): Promise<string> => (await call(action)).code;
    expect(await code((one) => one.shards.get('orders'))).toBe('ERR_NOT_FOUND');
    expect(await code((one) => one.shards.configure('orders', { paused: true }))).toBe('ERR_NOT_FOUND');
    expect(await code((one) => one.shards.create('orders', { shards: 100 }))).toBe('ERR_INVALID_ARGUMENT');
    expect(await code((one) => one.shards.create('a\0b'))).toBe('ERR_INVALID_ARGUMENT');
    expect(await code((one) => one.shards.create('x'.repeat(129)))).toBe('ERR_INVALID_ARGUMENT');
    const { lease } = await on(node!, (one) => one.shards.join('orders', { name: 'a' }));
    expect(await call((one) => one.shards.create('orders', { shards: 512 }))).toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: expect.stringContaining('has 256 shards, not 512') as string,
    });
    expect(await code((one) => one.shards.move('orders', { shard: 256, to: 'a' }))).toBe('ERR_NOT_FOUND');
    expect(await code((one) => one.shards.move('orders', { shard: 1, to: 'nobody' }))).toBe('ERR_NOT_FOUND');
    expect(await code((one) => one.shards.delete('orders'))).toBe('ERR_SHARDS_IN_USE');
    await on(node!, (one) => one.shards.join('orders', { name: lease }));
    expect(await code((one) => one.shards.move('orders', { shard: 1, to: lease }))).toBe('ERR_INVALID_ARGUMENT');
    await on(node!, (one) => one.shards.create('payments'));
    expect(await call((one) => one.shards.sync('payments', { lease, seenVersion: 0 }))).toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: expect.stringContaining('belongs to an instance of shard space orders') as string,
    });
    expect(await code((one) => one.shards.sync('orders', { lease: '999', seenVersion: 0 }))).toBe(
      'ERR_LEASE_NOT_FOUND',
    );
    expect(await code((one) => one.shards.sync('orders', { lease, seenVersion: -1 }))).toBe('ERR_INVALID_ARGUMENT');
    expect(await code((one) => one.shards.join('orders', { name: 'b', weight: 0 }))).toBe('ERR_INVALID_ARGUMENT');
    expect(await code((one) => one.shards.join('orders', { name: 'b', address: 'x'.repeat(1100) }))).toBe(
      'ERR_INVALID_ARGUMENT',
    );
    for (let i = 2; i < 1000; i++)
      await on(node!, (one) => one.shards.join('orders', { name: `i${i}`, ttlMs: 3_600_000 }));
    expect(await code((one) => one.shards.join('orders', { name: 'one too many' }))).toBe('ERR_SHARD_LIMIT');
  });
});
