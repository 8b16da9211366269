/** Tests runs that end while the store is full. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { Flows } from '../../../src/kit/flow/flows.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { FlowProcess, idOfShard, ShardGranter } from './flow-process.ts';

const SHARD = 9;
const RESERVE = 'kit/s/orders/l/results/reserve';

let cluster: SimCluster;
let client: Client;
let granter: ShardGranter;
const id = idOfShard(SHARD);

beforeEach(async () => {
  cluster = await simCluster({ seed: 36, nodes: 1, store: { quotaBytes: 400_000 } });
  client = cluster.client();
  granter = new ShardGranter(cluster);
  await granter.join();
});

afterEach(() => cluster.close());

/** Creates the owner of the shard. The result of a first run brings the reserve. */
async function ownerOf(declare: (flows: Flows) => void): Promise<FlowProcess> {
  const owner = new FlowProcess(cluster, (flows) => {
    flows.declare('first', () => 1);
    declare(flows);
  });
  await cluster.run(owner.own(granter.get(SHARD)));
  await cluster.run(owner.flows.execute('first', id, undefined));
  return owner;
}

async function fillStore(): Promise<void> {
  for (let size = 100_000, i = 0; size >= 1; i++) {
    const error = await cluster.run(
      client.put(`other/${i}`, 'x'.repeat(size)).then(
        () => null,
        (reason: unknown) => reason,
      ),
    );
    if (KvorumError.is(error, 'ERR_QUOTA')) size = Math.floor(size / 2);
  }
}

test.each([false, true])('runs end in a full store, one after the other (failed: %s)', async (hasFailed) => {
  const released = Promise.withResolvers<void>();
  const undone: string[] = [];
  const owner = await ownerOf((flows) => {
    for (const name of ['a', 'b', 'c']) {
      flows.declare(name, async (run) => {
        const undo = (step: string) => ({ undo: () => void undone.push(`${name}: ${step}`) });
        await run.step('reserve', () => 1, undo('reserve'));
        await run.step('charge', () => released.promise, undo('charge'));
        if (hasFailed) throw new Error('failed');
        return 'x'.repeat(100);
      });
    }
  });
  const results = ['a', 'b', 'c'].map((name) => owner.flows.execute(name, id, undefined));
  await cluster.advance(100);
  await fillStore();
  released.resolve();
  const ends = await cluster.run(Promise.allSettled(results));
  expect(ends.map(({ status }) => status)).toEqual(results.map(() => (hasFailed ? 'rejected' : 'fulfilled')));
  const all = ['a', 'b', 'c'].flatMap((name) => [`${name}: charge`, `${name}: reserve`]);
  expect(undone.toSorted()).toEqual(hasFailed ? all : []);
  await cluster.advance(100);
  expect(await cluster.run(client.count({ prefix: 'kit/s/orders/f/' }))).toBe(0);
  expect(await cluster.run(client.get(RESERVE))).not.toBeNull();
});

test('a run ends in a full store, although the result of a parallel step was refused', async () => {
  const steps = [Promise.withResolvers<string>(), Promise.withResolvers<string>()];
  const owner = await ownerOf((flows) => {
    flows.declare('parallel', async (run) => {
      await Promise.all(steps.map(({ promise }, i) => run.step(`step-${i}`, () => promise)));
      return 'done';
    });
  });
  const result = owner.flows.execute('parallel', id, undefined);
  await cluster.advance(100);
  await fillStore();
  steps[0]!.resolve('x'.repeat(1000));
  await cluster.advance(5000);
  steps[1]!.resolve('x'.repeat(1000));
  await cluster.advance(60_000);
  expect(await cluster.run(client.count({ prefix: 'kit/s/orders/f/' }))).toBe(0);
  expect(await cluster.run(result)).toBe('done');
});

test('a result that is larger than the reserve replaces the oldest results', async () => {
  const released = Promise.withResolvers<void>();
  const declare = (flows: Flows): void => {
    for (let i = 0; i < 10; i++) flows.declare(`old-${i}`, () => 'x'.repeat(5000));
    flows.declare('large', async (run) => {
      await run.step('step', () => released.promise);
      // The reserve of the service has 64 KiB, and that of the cluster 19,000 bytes.
      return 'x'.repeat(99_000);
    });
  };
  const first = await ownerOf(declare);
  for (let i = 0; i < 10; i++) await cluster.run(first.flows.execute(`old-${i}`, id, undefined));
  await cluster.run(first.close());
  const owner = new FlowProcess(cluster, declare);
  await cluster.run(owner.own(await granter.grantAgain(SHARD)));
  const result = owner.flows.execute('large', id, undefined);
  await cluster.advance(100);
  await fillStore();
  released.resolve();
  await cluster.advance(60_000);
  expect(await cluster.run(client.count({ prefix: 'kit/s/orders/f/' }))).toBe(0);
  expect(await cluster.run(result)).toHaveLength(99_000);
  const kept = await cluster.run(client.keys({ prefix: `kit/s/orders/d/${SHARD}/old-` }));
  expect(kept.entries.map(({ key }) => key)).toEqual(
    [5, 6, 7, 8, 9].map((i) => `kit/s/orders/d/${SHARD}/old-${i}/${id}`),
  );
});

test('a failed run ends in a full store that has no room for its whole input', async () => {
  const released = Promise.withResolvers<void>();
  const owner = await ownerOf((flows) => {
    flows.declare('large', (run) => run.step('step', () => released.promise, { attempts: 1 }));
  });
  const result = owner.flows.execute('large', id, 'x'.repeat(150_000)).catch(String);
  await cluster.advance(100);
  await fillStore();
  released.reject(new Error('declined'));
  expect(await cluster.run(result)).toBe('Error: declined');
});
