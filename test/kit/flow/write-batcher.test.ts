/** Tests the commits of runs that write at the same time. A commit takes 4 ms of virtual time. */
import { expect, test } from 'vitest';

import { put, type Shard } from '../../../src/client/index.ts';
import { ownedShard } from '../../../src/kit/cells/cell-shard.ts';
import { WriteBatcher } from '../../../src/kit/flow/shard/write-batcher.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';

const COMMIT_MS = 4;
const SHARD = { space: 'orders', number: 0, token: 1 } as unknown as Shard;

interface Played {
  /** Writes of each commit. */
  readonly sizes: readonly number[];
  /** End of each run, and of the last one. */
  readonly endedAtMs: readonly number[];
  readonly tookMs: number;
}

/**
 * Lets each run write `steps` times. `stepMs` returns the duration of the steps of a run. `copyMs`:
 * duration of the copy of a commit; 0 without a database.
 */
async function play(
  runs: number,
  steps: number,
  stepMs: (run: number) => number = () => 0,
  copyMs = 0,
): Promise<Played> {
  const time = new VirtualTime();
  const environment = time.process(() => 0);
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => environment.after(ms, resolve));
  const sizes: number[] = [];
  const txn = async ({ then }: { readonly then: readonly unknown[] }): Promise<{ succeeded: boolean }> => {
    sizes.push(then.length);
    await sleep(COMMIT_MS);
    return { succeeded: true };
  };
  const copies: { pending: Promise<void> | null } = { pending: null };
  const copy = (): Promise<void> => (copies.pending ??= sleep(copyMs).then(() => void (copies.pending = null)));
  const batcher = new WriteBatcher({ environment, client: { txn } } as unknown as KitContext, copies);
  const work = async (run: number): Promise<number> => {
    for (let step = 0; step < steps; step++) {
      if (stepMs(run) > 0) await sleep(stepMs(run));
      expect(await batcher.write(SHARD, () => [put(`${run}/${step}`, '')])).toBe(true);
      if (copyMs > 0) await copy();
    }
    return time.now;
  };
  const endedAtMs = await time.settle(Promise.all(Array.from({ length: runs }, (_, run) => work(run))));
  return { sizes, endedAtMs, tookMs: time.now };
}

test.each([0, 3, 20])('32 runs with quick steps come to share each commit, if its copy takes %i ms', async (copyMs) => {
  const { sizes } = await play(32, 20, () => 0, copyMs);
  expect(sizes.filter((size) => size === 32).length).toBeGreaterThanOrEqual(18);
  expect(sizes.length).toBeLessThanOrEqual(24);
});

test.each([1, 2])('%i runs wait neither for each other nor for a timer', async (runs) => {
  expect((await play(runs, 20)).tookMs).toBe(20 * COMMIT_MS);
});

test('256 runs have two commits under way', async () => {
  const { sizes, tookMs } = await play(256, 20);
  expect(tookMs).toBeLessThan(0.6 * sizes.length * COMMIT_MS);
  expect(sizes.length).toBeLessThan((256 * 20) / 120);
});

test('runs with quick steps do not wait for runs with slow steps', async () => {
  const { endedAtMs } = await play(16, 20, (run) => (run < 8 ? 0 : 30));
  expect(Math.max(...endedAtMs.slice(0, 8))).toBeLessThanOrEqual(22 * (COMMIT_MS + 1));
});

test('each write is committed only on the condition that its shard is still owned', async () => {
  const time = new VirtualTime();
  const conditionsOf = new Map<unknown, readonly unknown[]>();
  const txn = (request: Readonly<Record<'if' | 'then', readonly unknown[]>>): Promise<{ succeeded: boolean }> => {
    for (const operation of request.then) conditionsOf.set(operation, request.if);
    return Promise.resolve({ succeeded: true });
  };
  const context = { environment: time.process(() => 0), client: { txn } } as unknown as KitContext;
  const batcher = new WriteBatcher(context, { pending: null });
  const writes = Array.from({ length: 8 }, (_, number) => ({
    shard: { space: 'orders', number, token: number + 1 } as unknown as Shard,
    operation: put(`run ${number}`, ''),
  }));
  await time.settle(Promise.all(writes.map(({ shard, operation }) => batcher.write(shard, () => [operation]))));
  expect(new Set(conditionsOf.values()).size).toBeLessThan(writes.length);
  for (const { shard, operation } of writes) expect(conditionsOf.get(operation)).toContainEqual(ownedShard(shard));
});
