/**
 * Order service for the fourth release (ed32444): a producer, versions of flows, child runs, limits
 * of steps, the memory budget and large values. It must compile and run with every later version,
 * so it never changes.
 */
import { deepEqual, equal, rejects } from 'node:assert/strict';
import { execFile } from 'node:child_process';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { promisify } from 'node:util';

import { startNode } from '../../../src/index.ts';
import type { EmbeddedNode } from '../../../src/index.ts';
import { NonRetryableError, service, sqlite } from '../../../src/kit/index.ts';
import type { ChildRun, Flow, SendOptions, Service } from '../../../src/kit/index.ts';

const COMMAND = path.join(import.meta.dirname, '../../../cmd/kvorum.ts');

interface Order {
  readonly isDeclined: boolean;
}

/** All that the producer knows of the flow. */
const CHECKOUT: Flow<Order, string> = { name: 'checkout' };

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({
    dataDir: path.join(dataDir, 'node'),
    http: { port: 0 },
    limits: { memoryBudgetBytes: 512 * 2 ** 20 },
  });
  const url = String(node.url);
  const databases = [0, 1].map(() => new DatabaseSync(path.join(dataDir, 'orders.db')));
  const [worker, web] = databases.map((database) =>
    service('orders', { cluster: url, db: sqlite(database), onError: () => undefined }),
  ) as [Service, Service];
  try {
    await storeLargestValue(node);
    equal((await fetch(new URL('/livez/serializable_read?verbose', url))).status, 200);
    const refunded: unknown[] = [];
    declareCheckout(worker, refunded);
    await worker.start();
    await web.start({ producer: true });
    await produce(web, refunded);
    await startByCommand(web, url);
  } finally {
    await web.close();
    await worker.close();
    for (const database of databases) database.close();
    await node.close();
  }
}

async function storeLargestValue(node: EmbeddedNode): Promise<void> {
  const value = Buffer.alloc(1.5 * 2 ** 20, 'large');
  await node.put('large', value);
  equal(Buffer.compare((await node.get('large')).entry!.value, value), 0);
}

function declareCheckout(worker: Service, refunded: unknown[]): void {
  const double = worker.flow('double', (run, n: number) => run.step('double', () => 2 * n), { concurrency: 1 });
  worker.flow(
    CHECKOUT,
    async (run, order) => {
      const pause: Promise<void> = run.sleep(1, { name: 'pause' });
      await pause;
      await run.step('charge', () => `payment of ${run.id}`, {
        timeout: '30s',
        maxPause: '1s',
        retryFor: '1m',
        undo: ({ result }) => void refunded.push(result),
      });
      if (order.isDeclined) throw new NonRetryableError('declined');
      await run.waitFor('paid', { timeout: '1d', name: 'payment' });
      const items: ChildRun<number>[] = [1, 2].map((input) => ({ id: `${run.id}/${input}`, input }));
      const many = await run.children('items', double, items);
      const last: number = await run.child(double, `${run.id}/last`, 5);
      return `${many.map((each) => (each.status === 'fulfilled' ? each.value : 'failed')).join()};${last}`;
    },
    { version: 3, earlier: { 2: () => Promise.resolve('retired') }, onBug: 'hold' },
  );
}

async function produce(web: Service, refunded: readonly unknown[]): Promise<void> {
  const order = { isDeclined: false };
  await web.tx((tx) => tx.start(CHECKOUT, 'a', order), { once: 'request-1' });
  const webhook: SendOptions = { once: 'webhook-1' };
  await web.send(CHECKOUT, 'a', 'paid', {}, webhook);
  equal(await web.execute(CHECKOUT, 'a', order), '2,4;10');

  await rejects(web.execute(CHECKOUT, 'b', { isDeclined: true }), /declined/);
  deepEqual(refunded, ['payment of b']);
}

async function startByCommand(web: Service, url: string): Promise<void> {
  const kit = (...args: readonly string[]) =>
    promisify(execFile)(process.execPath, [COMMAND, 'kit', ...args, '--endpoints', url]);
  await kit('start', 'orders', 'checkout', 'c', '--input', '{"isDeclined":false}');
  await kit('send', 'orders', 'checkout', 'c', 'paid', '--data', '{}', '--once', 'webhook-2');
  equal(await web.execute(CHECKOUT, 'c', { isDeclined: true }), '2,4;10');
}
