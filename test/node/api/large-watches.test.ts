/** Watches of large revisions, and many watches: each step of the node does a bounded part. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { budgetOf } from '../../../src/base/budget.ts';
import { servicePrefix } from '../../../src/client/services/instance.ts';
import { openServiceSource } from '../../../src/http/routes/service-feed.ts';
import type { KvorumNode, Watch, WatchEvent, WatchOptions } from '../../../src/index.ts';
import { StoreReader } from '../../../src/kv/store-reader.ts';
import { isLong, pollLazily, type BatchPart, type LongBatch } from '../../../src/node/api/watch/long-batch.ts';
import { STEP_WEIGHT } from '../../../src/base/outflow.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import * as fc from '../../support/property.ts';

const keyOf = (at: number): string => `k/${100_000 + at}`;

async function start(): Promise<{ cluster: SimCluster; node: KvorumNode }> {
  const cluster = await simCluster({ nodes: 1 });
  onTestFinished(() => cluster.close());
  return { cluster, node: cluster.nodes[0]!.node };
}

async function fill(cluster: SimCluster, node: KvorumNode, count: number, size: (at: number) => number) {
  for (let from = 0; from < count; from += 100) {
    const then = Array.from({ length: Math.min(100, count - from) }, (_, at) => ({
      put: { key: keyOf(from + at), value: new Uint8Array(size(from + at)) },
    }));
    await cluster.run(node.txn({ then }));
  }
}

async function synced(cluster: SimCluster, node: KvorumNode, options: WatchOptions): Promise<Watch> {
  const watch = await cluster.run(node.watch(options));
  expect(watch.poll()).toBeNull();
  return watch;
}

async function nextLong(cluster: SimCluster, watch: Watch): Promise<LongBatch> {
  await cluster.run(new Promise<void>((resolve) => watch.changed(resolve)));
  const batch = pollLazily(watch, 0)!;
  if (!isLong(batch)) throw new Error('the batch is not long');
  return batch;
}

async function partsOf(cluster: SimCluster, long: LongBatch): Promise<BatchPart[]> {
  const parts = [await cluster.run(long.read(0))];
  for (let { next } = parts[0]!; next !== null; next = parts.at(-1)!.next)
    parts.push(await cluster.run(long.read(next)));
  return parts;
}

const shown = ({ type, entry, prev }: WatchEvent): string => `${type} ${entry.key} ${prev?.value.length}`;

test('the parts of a large revision are bounded, shared, and together its batch', async () => {
  const { cluster, node } = await start();
  const count = 12_000;
  const size = (at: number): number => (at % 1000 === 7 ? 600_000 : at % 50);
  await fill(cluster, node, count, size);
  const whole = await synced(cluster, node, { prefix: 'k/', prev: true });
  const { revision } = await cluster.run(
    node.txn({ then: [{ delete: { prefix: 'k/' } }, { put: { key: 'l', value: '' } }] }),
  );
  const expected = Array.from({ length: count }, (_, at) => `delete ${keyOf(at)} ${size(at)}`);
  expect(whole.poll()).toBeNull();
  expect(whole.position).toBe(revision);
  const batch = (await cluster.run(whole.next())).value as { events: WatchEvent[] };
  expect(batch.events.map(shown).join()).toBe(expected.join());
  expect(whole.position).toBe(revision + 1);
  await fc.assert(
    fc.property(fc.nat(count), fc.nat(4000), async (first, length) => {
      const options = { start: keyOf(first), end: keyOf(first + length + 1), prev: true, from: revision };
      const watches = await cluster.run(Promise.all([node.watch(options), node.watch(options)]));
      const [one, other] = await Promise.all(watches.map((watch) => nextLong(cluster, watch)));
      expect(await cluster.run(one!.read(0))).toBe(await cluster.run(other!.read(0)));
      const parts = await partsOf(cluster, one!);
      expect(parts.filter(({ events, weight }) => events.length > 1 && weight > STEP_WEIGHT)).toEqual([]);
      expect(parts.flatMap(({ events }) => events.map(shown)).join()).toBe(
        expected.slice(first, first + length + 1).join(),
      );
      for (const watch of watches) watch.close();
    }),
    { numRuns: 10 },
  );
  expect(budgetOf(node).usedBytes).toBeLessThan(20 * 1024 * 1024);
  whole.close();
});

test('a large deletion is matched in steps, and wakes only its watchers, with their own events', async () => {
  const { cluster, node } = await start();
  await fill(cluster, node, 20_000, () => 1);
  const [other, last] = [
    await synced(cluster, node, { prefix: 'other/' }),
    await synced(cluster, node, { key: keyOf(19_999) }),
  ];
  const wake = vi.fn<() => void>();
  other.changed(wake);
  const visits = vi.spyOn(StoreReader.prototype, 'visitChanges');
  onTestFinished(() => visits.mockRestore());
  const deletion = node.deleteRange({ prefix: 'k/' });
  await cluster.run(new Promise<void>((resolve) => last.changed(resolve)));
  const { revision } = await cluster.run(deletion);
  expect(pollLazily(last, 0)).toMatchObject({ revision, events: [{ type: 'delete', entry: { key: keyOf(19_999) } }] });
  // The last visit is that of the watcher, which begins at its key.
  expect(visits.mock.calls.map(([, from]) => from)).toEqual([0, 8192, 16_384, 19_999]);
  expect([wake.mock.calls.length, other.position]).toEqual([0, revision + 1]);
});

test('a compaction between two parts ends the batch with ERR_COMPACTED', async () => {
  const { cluster, node } = await start();
  await fill(cluster, node, 3, () => 400_000);
  const watch = await synced(cluster, node, { prev: true });
  const { revision } = await cluster.run(node.deleteRange({ prefix: 'k/' }));
  const long = await nextLong(cluster, watch);
  const { next } = await cluster.run(long.read(0));
  await cluster.run(node.compact(revision));
  await expect(long.read(next!)).rejects.toMatchObject({ code: 'ERR_COMPACTED' });
});

test('while the budget is used up, only small batches are whole', async () => {
  const { cluster, node } = await start();
  const watch = await synced(cluster, node, {});
  for (const size of [100_000, 100_000, 1000]) await cluster.run(node.put('k', new Uint8Array(size)));
  expect(isLong(pollLazily(watch, STEP_WEIGHT)!)).toBe(false);
  budgetOf(node).hold(budgetOf(node).capacity);
  expect([isLong(pollLazily(watch, STEP_WEIGHT)!), isLong(pollLazily(watch, STEP_WEIGHT)!)]).toEqual([true, false]);
});

test.each([500, 5000])('one step wakes the same number of %i watches', async (count) => {
  const { cluster, node } = await start();
  const from = node.head().revision + 1;
  const watches = await cluster.run(Promise.all(Array.from({ length: count }, () => node.watch({ key: 'k', from }))));
  const budget = budgetOf(node);
  const sharedTurn = budget.sharedTurn.bind(budget);
  const steps = [0];
  budget.sharedTurn = () => sharedTurn().then(() => void steps.push(0));
  const woken = watches.map(
    (watch) =>
      new Promise((resolve) =>
        watch.changed(() => {
          steps[steps.length - 1]!++;
          resolve(watch.poll()?.revision);
        }),
      ),
  );
  const { revision } = await cluster.run(node.put('k', 'v'));
  expect(new Set(await cluster.run(Promise.all(woken)))).toEqual(new Set([revision]));
  expect([steps[0], Math.max(...steps)]).toEqual([64, 64]);
});

test('a callback is called although its watch is polled before its step', async () => {
  const { cluster, node } = await start();
  const watches: Watch[] = [];
  for (let count = 0; count < 1000; count++) watches.push(await synced(cluster, node, { key: 'a' }));
  const [first, last] = [watches[0]!, watches.at(-1)!];
  const callback = vi.fn<() => void>();
  const polled = Promise.withResolvers<unknown>();
  last.changed(callback);
  first.changed(() => polled.resolve([last.poll()?.events.length, last.poll()]));
  await cluster.run(node.put('a', ''));
  expect(await cluster.run(polled.promise)).toEqual([1, null]);
  await cluster.advance(10);
  expect(callback).toHaveBeenCalledOnce();
});

test('the first event of a service includes a write whose revision is still being matched', async () => {
  const { cluster, node } = await start();
  await fill(cluster, node, 2000, () => 0);
  const open = () => cluster.run(openServiceSource(node, 'web', false, {}));
  expect(String((await open()).take())).toContain('"instances":[]');
  const steps = vi.spyOn(budgetOf(node), 'sharedTurn').mockReturnValue(new Promise(() => undefined));
  const deletion = { delete: { prefix: 'k/' } };
  // With these groups, the matching takes further steps, which never come.
  for (let at = 0; at < 20; at++) await synced(cluster, node, { start: keyOf(at), end: 'l' });
  const instance = { put: { key: `${servicePrefix('web')}one`, value: '{"address":"10.0.0.1","status":"passing"}' } };
  await cluster.run(node.txn({ then: [deletion, instance] }));
  expect(steps).toHaveBeenCalled();
  expect(String((await open()).take())).toContain('10.0.0.1');
});
