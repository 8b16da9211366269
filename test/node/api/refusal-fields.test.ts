/** A node gives the refusals of its state machine fields, and stores them as all releases do. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { fieldsOfRefusal, REFUSAL_TEXTS } from '../../../src/machine/refusal-texts.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { failure } from '../../client/fake-time.ts';

const REFUSAL = { ok: false, code: 'ERR_INVALID_ARGUMENT', revision: 0 } as const;

async function begin() {
  const replicas: Replica[] = [];
  const cluster = await simCluster({
    nodes: 1,
    platform: (_, platform) => ({ ...platform, joined: ({ replica }) => void replicas.push(replica) }),
  });
  onTestFinished(() => cluster.close());
  return { cluster, client: cluster.client(), coordinator: replicas[0]!.machine.coordinator };
}

test('the results that replicas store keep their messages, and get no details', async () => {
  const { cluster, client, coordinator } = await begin();
  await cluster.run(client.semaphore('pool', 3));
  await cluster.run(client.shards('orders').create({ shards: 16 }));
  const [acquire, join] = [vi.spyOn(coordinator, 'acquire'), vi.spyOn(coordinator.shards, 'join')];
  await cluster.run(failure(client.semaphore('pool', 5)));
  await cluster.run(failure(client.shards('orders').join({ shards: 64 })));
  const stored = (message: string): object => ({ ...REFUSAL, revision: expect.any(Number) as number, message });
  expect(acquire.mock.results[0]!.value).toStrictEqual(stored('pool is in use as a semaphore of 3'));
  expect(join.mock.results[0]!.value).toStrictEqual(
    stored('shard space orders has 16 shards, not 64; the number cannot change while the space exists'),
  );
});

test('a name that looks like another refusal does not change the fields', () => {
  const fieldsOf = (message: string): object => fieldsOfRefusal({ ...REFUSAL, message });
  expect(fieldsOf(REFUSAL_TEXTS.nameInUse.text(REFUSAL_TEXTS.nameInUse.text('a', 'semaphore', 3), 'lock', 1))).toEqual(
    {},
  );
  expect(
    fieldsOf(REFUSAL_TEXTS.nameInUse.text(REFUSAL_TEXTS.otherShardCount.text('a', 16, 64), 'semaphore', 3)),
  ).toEqual({ permits: 3 });
  expect(
    fieldsOf(REFUSAL_TEXTS.otherShardCount.text(REFUSAL_TEXTS.otherShardCount.text('a', 16, 64), 256, 64)),
  ).toEqual({ shards: 256 });
});
