/** An instance receives the timers and events of its own shards only, and misses none of them. */
import { expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import { createClient } from '../../src/client/client.ts';
import { text } from '../../src/client/codec.ts';
import type { Client } from '../../src/client/index.ts';
import type { Attempt, RawBatch, Stream, WatchRequest } from '../../src/client/transport/api.ts';
import { followPrefix } from '../../src/kit/follow-prefix.ts';
import { service, topic } from '../../src/kit/index.ts';
import type { KitContext } from '../../src/kit/types.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { SimTransport } from '../../src/testing/sim-transport.ts';
import { kitEnvironment } from './sim.ts';

/** Connection that records its watches. */
class Recorder extends SimTransport {
  readonly requests: WatchRequest[] = [];
  /** Keys of all events. */
  readonly received: string[] = [];
  /** The node ignores `folders`, as behind a proxy that drops the header. */
  sendsAll = false;
  /** Runs before a stream opens, and before a batch is returned. */
  beforeOpen: () => Promise<unknown> = () => Promise.resolve();
  beforeBatch: (batch: RawBatch) => unknown = () => undefined;

  override async watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>> {
    this.requests.push(request);
    await this.beforeOpen();
    const stream = await super.watch(this.sendsAll ? { ...request, folders: undefined } : request, attempt);
    const next = async (): Promise<RawBatch | null> => {
      const batch = await stream.next();
      if (batch === null) return null;
      this.received.push(...batch.events.map(({ entry }) => entry.key));
      await this.beforeBatch(batch);
      return batch;
    };
    return { next, close: () => stream.close() };
  }
}

async function open(): Promise<SimCluster> {
  const cluster = await simCluster({ seed: 47, nodes: 1 });
  onTestFinished(() => cluster.close());
  return cluster;
}

function connect(cluster: SimCluster): { readonly client: Client; readonly link: Recorder } {
  const link = new Recorder(cluster.nodes[0]!);
  return { client: createClient([link], text, { environment: kitEnvironment(cluster) }), link };
}

/** Returns a watch of `w/` that has narrowed to shard 1. `log` has its puts and gaps since then. */
async function narrowedWatch(sendsAll = false) {
  const cluster = await open();
  const { client, link } = connect(cluster);
  link.sendsAll = sendsAll;
  const log: unknown[] = [];
  const shards = new Map([[1, null]]);
  const context = { client, environment: kitEnvironment(cluster), report: (error: unknown) => log.push(error) };
  const watch = followPrefix(context as unknown as KitContext, {
    prefix: 'w/',
    part: 'test',
    shards,
    onPut: ({ key }) => log.push(key),
    onGap: () => void log.push('gap'),
  });
  const writer = cluster.client();
  const put = async (...keys: string[]): Promise<void> => {
    for (const key of keys) await cluster.run(writer.put(key, ''));
    await cluster.advance(100);
  };
  const add = (shard: number): void => {
    shards.set(shard, null);
    watch.addShard(shard);
  };
  await cluster.run(watch.start());
  await cluster.advance(3000);
  await put('w/2/first');
  expect(log.splice(0)).toEqual(['gap', 'w/2/first']);
  return { cluster, link, log, shards, writer, put, add, watch };
}

test('a watch follows its shards with one stream, and replaces it twice for many new shards', async () => {
  const { cluster, link, log, shards, put, add, watch } = await narrowedWatch();
  await put('w/2/a', 'w/10/a', 'w/1/a');
  for (const shard of [2, 3, 4]) {
    add(shard);
    await put(`w/${shard}/b`, 'w/9/b');
  }
  await cluster.advance(3000);
  await put('w/9/c');
  await put('w/9/d', 'w/4/d');
  shards.clear();
  await cluster.advance(3000);
  await put('w/1/e');
  await put('w/1/f');
  expect(log.join(' ')).toBe('w/1/a w/2/b w/9/b w/3/b w/9/b w/4/b w/9/b w/9/c w/4/d w/1/e');
  expect(link.requests.map(({ folders }) => folders)).toEqual([undefined, '1', undefined, '1,2,3,4', 'none']);
  await cluster.run(watch.stop());
});

test('puts between the grant of a shard and the next stream arrive once and in order', async () => {
  const { link, log, writer, put, add } = await narrowedWatch();
  link.beforeOpen = () => writer.put('w/2/a', '').then(() => writer.put('w/1/a', ''));
  add(2);
  await put();
  expect(log).toEqual(['w/2/a', 'w/1/a']);
});

test('a batch that is on its way at the grant of a shard does not hide a put to that shard', async () => {
  // The grant comes at each moment between the arrival of the batch and its delivery.
  for (let microtasks = 0, isDelivered = false; !isDelivered; microtasks++) {
    const { link, log, writer, put, add } = await narrowedWatch();
    const grant = async (): Promise<void> => {
      link.beforeBatch = () => undefined;
      for (let i = 0; i < microtasks; i++) await Promise.resolve();
      isDelivered = log.length > 0;
      add(2);
    };
    link.beforeBatch = (batch) => batch.events.length > 0 && void grant();
    void writer.txn({ then: ['w/1/a', 'w/2/a'].map((key) => ({ type: 'put', key, value: '' }) as const) });
    await put();
    expect(log).toEqual(isDelivered ? ['w/1/a'] : ['w/1/a', 'w/2/a']);
  }
});

test('a shard that is granted while the narrow stream opens gets its puts', async () => {
  const { cluster, link, log, shards, put, add } = await narrowedWatch();
  shards.clear();
  await cluster.advance(3000);
  link.beforeOpen = () => Promise.resolve(add(2));
  await put('w/1/a');
  await put('w/2/a');
  expect(log).toEqual(['w/1/a', 'w/2/a']);
});

test('a new shard causes a gap instead of a search of a long history', async () => {
  const { cluster, link, log, put, add } = await narrowedWatch();
  await cluster.advance(60_000);
  add(2);
  await put();
  await put('w/2/a');
  expect([log, link.requests.at(-1)!.from]).toEqual([['gap', 'w/2/a'], null]);
});

test('a compaction before the next stream causes a gap and no error', async () => {
  const { link, log, writer, put, add } = await narrowedWatch();
  link.beforeOpen = async () => {
    await writer.put('w/2/a', '');
    await writer.compact((await writer.put('other', '')).revision);
  };
  add(2);
  await put();
  await put('w/2/b');
  expect(log).toEqual(['gap', 'w/2/b']);
});

test('a narrow watch survives a restart of its node and a compaction of the puts to other shards', async () => {
  const { cluster, link, log, writer, put } = await narrowedWatch();
  await put('w/2/a', 'w/2/b');
  await cluster.advance(1000);
  await cluster.run(writer.list({ prefix: 'w/' }).then(({ revision }) => writer.compact(revision)));
  cluster.nodes[0]!.crash();
  await cluster.run(cluster.nodes[0]!.start());
  await put('w/1/c', 'w/2/c');
  await cluster.advance(5000);
  expect([log, link.requests.at(-1)!.folders]).toEqual([['w/1/c'], '1']);
});

test('a watch keeps its stream at a node that sends all shards', async () => {
  const { cluster, link, log, put } = await narrowedWatch(true);
  await cluster.advance(5000);
  await put('w/2/a', 'w/1/a');
  expect([log, link.requests.length]).toEqual([['w/2/a', 'w/1/a'], 2]);
});

const events = topic('orders', { paid: z.object({ order: z.string() }) }, { key: 'order' });

/** Starts instances with a flow and a handler, whose watches have narrowed. */
async function fleet(count: number) {
  const cluster = await open();
  const errors: unknown[] = [];
  const done = { runs: 0, events: 0 };
  const instances = Array.from({ length: count }, () => {
    const { client, link } = connect(cluster);
    const onError = (error: unknown): void => void errors.push(error);
    const orders = service('orders', { cluster: client, environment: kitEnvironment(cluster), onError });
    orders.flow('pay', (run) => run.step('charge', () => void done.runs++));
    orders.on(events.paid, () => void done.events++);
    return { orders, link };
  });
  await cluster.run(Promise.all(instances.map(({ orders }) => orders.start())));
  await cluster.advance(20_000);
  let next = 0;
  const order = async (orderCount: number): Promise<void> => {
    const { orders } = instances[0]!;
    for (let i = 0; i < orderCount; i++) {
      const id = `order-${next++}`;
      await cluster.run(
        Promise.all([orders.startRun({ name: 'pay' }, id, null), orders.publish(events.paid, { order: id })]),
      );
    }
  };
  const finish = async (withinMs: number): Promise<void> => {
    await cluster.until(() => done.runs === next && done.events === next, 'all runs and events', withinMs);
    expect(errors).toEqual([]);
  };
  await order(20);
  await finish(1000);
  return { cluster, instances, links: instances.map(({ link }) => link), order, finish };
}

test('each timer and each event is sent to one of four instances, also after a handoff', async () => {
  const { cluster, instances, links, order, finish } = await fleet(4);
  const expectEachOnce = async (): Promise<void> => {
    for (const link of links) link.received.length = link.requests.length = 0;
    await order(20);
    await finish(1000);
    await cluster.advance(10_000);
    const received = links.flatMap((link) => link.received);
    expect(received.filter((key) => key.startsWith('kit/s/orders/w/'))).toHaveLength(20);
    expect(received.filter((key) => key.startsWith('kit/t/orders/e/'))).toHaveLength(20);
    expect(links.flatMap(({ requests }) => requests)).toEqual([]);
  };
  await expectEachOnce();
  const closed = instances[3]!.orders.close();
  await order(40);
  await cluster.run(closed);
  await finish(3000);
  await cluster.advance(5000);
  await order(20);
  await finish(1000);
  await expectEachOnce();
});
