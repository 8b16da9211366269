/**
 * Order service for the second release (637b3d1): shards, fences, the kit, simulated processes. It
 * must compile and run with every later version, so it never changes.
 */
import { ok } from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout } from 'node:timers/promises';
import { z } from 'zod';

import { startNode } from '../../../src/index.ts';
import { checkFence, claimFence, delRange, get, owned, put } from '../../../src/client/index.ts';
import type { Client, Shard, ShardInstance } from '../../../src/client/index.ts';
import {
  NonRetryableError,
  currentTrace,
  kitTableStatements,
  percent,
  runInContext,
  service,
  sqlite,
  topic,
} from '../../../src/kit/index.ts';
import type { Flow, Run, Service, ServiceOptions, Transaction } from '../../../src/kit/index.ts';
import { crashEverywhere } from '../../../src/testing/index.ts';

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  try {
    const client = node.client();
    await useShards(client);
    await useKit(client);
    await client.close();
  } finally {
    await node.close();
  }
  await simulate();
}

async function useShards(client: Client): Promise<void> {
  const held = new Map<number, Shard>();
  const me: ShardInstance = await client.shards('work').join({
    shards: 64,
    ttl: '5s',
    drainTimeout: '2s',
    address: '127.0.0.1:9',
    onAcquire: (shard) => {
      held.set(shard.number, shard);
      return () => void held.delete(shard.number);
    },
  });
  while (held.size < 64) await setTimeout(20);
  const shard = held.get(7);
  ok(shard !== undefined);
  shard.guard();
  ok((await client.txn({ if: [owned(shard)], then: [put('w/7', 'x'), get('w/7')] })).succeeded);
  ok((await client.txn({ then: [delRange('w/', 'w0')] })).succeeded);
  ok(typeof claimFence === 'function' && typeof checkFence === 'function' && kitTableStatements('sqlite').length > 0);
  await me.close();
  ok(held.size === 0);
}

interface Order {
  readonly id: string;
  readonly total: number;
}

async function useKit(client: Client): Promise<void> {
  const paid = topic('orders', { paid: z.object({ order: z.string() }) }, { key: 'order' });
  const options: ServiceOptions = {
    cluster: client,
    db: sqlite(new DatabaseSync(':memory:')),
    publishes: [paid],
    maxRuns: 1000,
  };
  const orders: Service = service('orders', options);
  const undone: string[] = [];
  const checkout: Flow<Order, string> = orders.flow('checkout', async (flow: Run<Order>, order: Order) => {
    await flow.step('reserve', ({ key }) => key, { undo: () => void undone.push('reserve'), attempts: 3 });
    await flow.sleep('10ms');
    const message = await flow.waitFor('go', { timeout: '20s', schema: z.object({ fail: z.boolean() }) });
    if (message?.data.fail === true) throw new NonRetryableError('declined');
    return await flow.tx('finish', (tx: Transaction) => {
      tx.publish(paid.paid, { order: order.id });
      return `done ${order.total}`;
    });
  });
  const events: string[] = [];
  orders.on(paid.paid, ({ data }) => void events.push(data.order), { attempts: 5, maxPause: '1s' });
  const setting = orders.setting('rules', z.object({ share: percent() }), { share: 100 });
  await orders.start({ version: '1', weight: 2 });
  await orders.startRun(checkout, 'a', { id: 'a', total: 5 });
  await orders.send(checkout, 'a', 'go', { fail: false });
  ok((await orders.execute(checkout, 'a', { id: 'a', total: 5 })) === 'done 5');
  await orders.startRun(checkout, 'b', { id: 'b', total: 5 });
  await orders.send(checkout, 'b', 'go', { fail: true });
  const failed = await orders.execute(checkout, 'b', { id: 'b', total: 5 }).catch((error: unknown) => error);
  ok(failed instanceof Error && failed.message === 'declined' && undone.join() === 'reserve');
  while (events.length === 0) await setTimeout(20);
  ok(events.join() === 'a');
  ok(setting.value.share.isEnabledFor('ann'));
  const first = await orders.tx(() => Promise.resolve(1), { once: 'k' });
  ok(first === 1 && (await orders.tx(() => Promise.resolve(2), { once: 'k' })) === 1);
  await orders.rateLimit('calls', { limit: 5, interval: '1s' }).acquire();
  const cache = orders.cache('prices', (item: string) => Promise.resolve(item.length), { ttl: '1m' });
  ok((await cache.get('cup')) === 3);
  ok(
    runInContext({ trace: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01' }, () => currentTrace().traceId) ===
      '0af7651916cd43dd8448eb211c80319c',
  );
  await orders.close();
}

async function simulate(): Promise<void> {
  let scenarios = 0;
  await crashEverywhere(async (cluster) => {
    const app = await cluster.startProcess(async (options: ServiceOptions) => {
      const orders = service('orders', options);
      const echo = orders.flow('echo', async (flow, id: string) => await flow.step('answer', () => id));
      await orders.start();
      return { orders, echo };
    });
    await app.run(({ orders, echo }) => orders.execute(echo, '1', '1'));
    scenarios++;
  });
  ok(scenarios > 1);
}
