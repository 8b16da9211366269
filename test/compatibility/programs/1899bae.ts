/**
 * Order service for the third release (1899bae): look-up and repair of runs, replay checks, cells,
 * and etcd's API. It must compile and run with every later version, so it never changes.
 */
import { deepEqual, equal, ok, rejects } from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';

import { connectCells } from '../../../src/client/index.ts';
import type { Cells } from '../../../src/client/index.ts';
import { startNode } from '../../../src/index.ts';
import { CancelledError, NonRetryableError, service } from '../../../src/kit/index.ts';
import type { Flow, RepairResult, RunDescription, Service } from '../../../src/kit/index.ts';
import { checkReplay } from '../../../src/testing/index.ts';

const COMMAND = path.join(import.meta.dirname, '../../../cmd/kvorum.ts');

export async function run(dataDir: string): Promise<void> {
  const nodes = await Promise.all(
    ['a', 'b'].map((name) => startNode({ dataDir: path.join(dataDir, name), http: { port: 0 } })),
  );
  try {
    const urls = nodes.map((node) => String(node.url));
    const exported = path.join(dataDir, 'runs.json');
    await repairRuns(urls[0]!, exported);
    await replayRuns(exported);
    await useEtcd(urls[0]!);
    await useCells(urls);
  } finally {
    await Promise.all(nodes.map((node) => node.close()));
  }
}

async function kvorum(...args: readonly string[]): Promise<string> {
  return (await promisify(execFile)(process.execPath, [COMMAND, ...args])).stdout;
}

interface Order {
  readonly isDeclined: boolean;
}

interface Payment {
  readonly step: string;
  readonly was?: string;
}

function declareCheckout(orders: Service, { step, ...renamed }: Payment, undone: string[] = []): Flow<Order, string> {
  return orders.flow('checkout', async (run, order: Order) => {
    await run.step(step, () => 'paid', { undo: () => void undone.push(step), ...renamed });
    if (order.isDeclined) throw new NonRetryableError('declined');
    return (await run.waitFor('packed', { timeout: '1d' })) === null ? 'late' : 'sent';
  });
}

async function repairRuns(url: string, exported: string): Promise<void> {
  const undone: string[] = [];
  const orders = service('orders', { cluster: url, keepRuns: '1d', onError: () => undefined });
  const checkout = declareCheckout(orders, { step: 'charge' }, undone);
  const order = { isDeclined: false };
  await orders.start({ version: '1' });
  for (const id of ['cancelled', 'open']) {
    await orders.startRun(checkout, id, order);
    while ((await orders.run(checkout, id))?.state !== 'waiting') await setTimeout(20);
  }

  const repair: RepairResult = await orders.cancel(checkout, 'cancelled', { reason: 'asked for' });
  equal(typeof repair.isApplied, 'boolean');
  await rejects(orders.execute(checkout, 'cancelled', order), CancelledError);
  const record: RunDescription | null = await orders.run(checkout, 'cancelled');
  equal(record?.state, 'cancelled');
  deepEqual(undone, ['charge']);

  await rejects(orders.execute(checkout, 'restarted', { isDeclined: true }), /declined/);
  await orders.restart(checkout, 'restarted', { input: order });
  await orders.send(checkout, 'restarted', 'packed', {});
  equal(await orders.execute(checkout, 'restarted', order), 'sent');
  equal(await orders.run(checkout, 'never started'), null);

  await writeFile(exported, await kvorum('kit', 'export', 'orders', '--endpoints', url));
  await orders.close();
}

async function replayRuns(exported: string): Promise<void> {
  const heldBy = async (payment: Payment): Promise<string[]> => {
    const held = await checkReplay(async (options) => {
      const orders = service('orders', options);
      declareCheckout(orders, payment);
      await orders.start();
      return orders;
    }, exported);
    return held.map(({ id }) => id);
  };
  deepEqual(await heldBy({ step: 'pay' }), ['open']);
  deepEqual(await heldBy({ step: 'pay', was: 'charge' }), []);
}

async function useEtcd(url: string): Promise<void> {
  const call = async <Answer>(route: string, request: object): Promise<Answer> => {
    const response = await fetch(new URL(`/v3/${route}`, url), { method: 'POST', body: JSON.stringify(request) });
    equal(response.status, 200);
    return (await response.json()) as Answer;
  };
  const key = btoa('greeting');
  const read = async () => (await call<{ kvs?: { value: string }[] }>('kv/range', { key })).kvs?.[0]?.value;
  await call('lease/grant', { ID: '7', TTL: 600 });
  const { succeeded } = await call<{ succeeded?: boolean }>('kv/txn', {
    compare: [{ key, target: 'CREATE', create_revision: 0 }],
    success: [{ request_put: { key, value: btoa('hello'), lease: '7' } }],
  });
  ok(succeeded);
  equal(await read(), btoa('hello'));
  await call('lease/revoke', { ID: '7' });
  equal(await read(), undefined);
}

async function useCells(urls: readonly string[]): Promise<void> {
  await kvorum('cells', 'init', ...urls);
  const cells: Cells = await connectCells(urls.map((url) => [url]));
  // Stored data depends on the cell of each name.
  const names = ['a', 'customer-42', 'customer-43', 'zoé', '東京', '🙂'];
  equal(names.map((name) => cells.indexOf(name)).join(''), '110001');
  await cells.of('customer-42').put('carts/42', 'open');
  deepEqual(await Promise.all(cells.all.map((cell) => cell.count({ prefix: 'carts/' }))), [0, 1]);

  const shop = service('shop', { cluster: cells });
  const double = shop.flow('double', (run, n: number) => run.step('double', () => 2 * n));
  await shop.start();
  deepEqual(await Promise.all([1, 2, 3, 4].map((n) => shop.execute(double, `run-${n}`, n))), [2, 4, 6, 8]);
  await shop.close();
  await cells.close();
}
