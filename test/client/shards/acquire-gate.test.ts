/** Tests an instance that gets all shards at once, on a simulated cluster. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';

import { REAL_ENVIRONMENT } from '../../../src/base/environment.ts';
import { AcquireGate } from '../../../src/client/shards/acquire-gate.ts';
import type { Shard, ShardInstance } from '../../../src/client/index.ts';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ nodes: 1 });
});

afterEach(() => {
  vi.restoreAllMocks();
  cluster.close();
});

const sleep = (ms: number): Promise<void> => new Promise((resolve) => void cluster.time.schedule(ms, resolve));

function join(onAcquire: (shard: Shard) => Promise<void>): Promise<ShardInstance> {
  return cluster.run(cluster.client().shards('orders').join({ onAcquire }));
}

test('onAcquire runs for 32 shards at a time, without a pause between them', async () => {
  const begins: number[] = [];
  const instance = await join(async () => {
    begins.push(cluster.now);
    await sleep(20);
  });
  await cluster.until(() => instance.owned.length === 256, 'all shards are open');
  expect(begins.map((at) => Math.round(at - begins[0]!))).toEqual(begins.map((_, at) => 20 * Math.floor(at / 32)));
});

test('calls of onAcquire that hang hold back the other shards for a second', async () => {
  let calls = 0;
  const instance = await join(() => (++calls <= 40 ? new Promise(() => undefined) : Promise.resolve()));
  await cluster.until(() => calls > 0, 'the first call');
  await cluster.advance(1001);
  expect([calls, instance.owned.length]).toEqual([256, 216]);
});

test('shards that wait for their turn are released without a call of onAcquire', async () => {
  let calls = 0;
  const instance = await join(() => (calls++, sleep(500)));
  await cluster.until(() => calls > 0, 'the first call');
  await cluster.run(instance.close(), 1000);
  expect(calls).toBe(32);
});

test('while the renewal of the lease is late, no further onAcquire begins', async () => {
  let calls = 0;
  const instance = await join(() => (calls++, sleep(900)));
  const { lease } = instance;
  await cluster.until(() => calls > 0, 'the first call');
  cluster.node('n1').pause();
  await cluster.advance('3s');
  // The shards come a second after the join, and the renewal is late 1.5 s after that.
  expect(calls).toBe(2 * 32);
  cluster.node('n1').resume();
  await cluster.until(() => instance.owned.length === 256, 'all shards are open');
  expect([calls, instance.lease]).toEqual([256, lease]);
});

test('an instance keeps its lease if its calls of onAcquire compute for longer than the TTL', async () => {
  const { time } = cluster;
  // A computation advances the clock of the process, and its timers wait until the end of the turn.
  let busyUntil = 0;
  const now = (): number => Math.max(time.now, busyUntil);
  const after = (ms: number, task: () => void): (() => void) => time.schedule(now() - time.now + ms, task);
  const environment = { now, after, random: () => 0.5 };
  const client = createClient([new SimTransport(cluster.node('n1'))], text, { environment });
  let calls = 0;
  const onAcquire = (): void => void (calls++, (busyUntil = now() + 30));
  const instance = await cluster.run(client.shards('orders').join({ onAcquire }));
  await cluster.advance('10s');
  expect([calls, instance.owned.length]).toEqual([256, 256]);
});

test('a waiting call begins under fake timers too, and in its own async context', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  let looks = 0;
  const gate = new AcquireGate(REAL_ENVIRONMENT, () => ++looks === 1);
  const [shard, { signal }] = [new AsyncLocalStorage<number>(), new AbortController()];
  const calls = [1, 2].map((number) =>
    shard.run(number, () => gate.run(signal, () => Promise.resolve(shard.getStore()))),
  );
  expect(await Promise.all(calls)).toEqual([1, 2]);
});

test('an error of all shards is one warning a minute, and another error is another warning', async () => {
  const warnings = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
  await join(({ number }) => {
    const error = new Error(number === 200 ? 'a bad row' : `no database for shard ${number}`);
    // The stack would name this test only.
    error.stack = error.message;
    return Promise.reject(error);
  });
  await cluster.advance('30s');
  expect(warnings.mock.calls.map(([text]) => text)).toEqual([
    'shard 0 of orders: onAcquire failed: no database for shard 0',
    'shard 200 of orders: onAcquire failed: a bad row',
  ]);
  await cluster.advance('50s');
  expect(warnings).toHaveBeenCalledTimes(4);
});
