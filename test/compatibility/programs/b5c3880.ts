/**
 * Payments for the seventh release (b5c3880): a fenced transaction, and a strict flow whose mail
 * may be skipped. It must compile and run with every later version, so it never changes.
 */
import { equal, rejects } from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';

import { connect, FENCE_SQL, withFence, type FenceHolder } from '../../../src/client/index.ts';
import { KvorumError, startNode } from '../../../src/index.ts';
import { service, sqlite } from '../../../src/kit/index.ts';

function fail(status: number): never {
  throw Object.assign(new Error(`the provider has answered ${status}`), { status });
}

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  const cluster = String(node.url);
  const client = connect(cluster);
  const db = sqlite(new DatabaseSync(':memory:'));
  const shop = service('shop', { cluster, db, strict: true, onError: () => undefined });
  try {
    const books = new DatabaseSync(':memory:');
    books.exec(`${FENCE_SQL.table}; create table payments (id int)`);
    const pay = (holder: FenceHolder): Promise<number | bigint> =>
      withFence(books, holder, (connection) => connection.prepare('insert into payments values (1)').run().changes);
    const earlier = await client.withLock('orders/1', ({ name, token }) => ({ name, token }));
    equal(await client.withLock(['orders/1', 'accounts/7'], { wait: '5s' }, pay), 1);
    await rejects(pay(earlier), (error) => KvorumError.is(error, 'ERR_LOCK_LOST'));

    let attempts = 0;
    const checkout = shop.flow('checkout', async (order) => {
      await order.sleep(new Date(order.now() + 50), { name: 'opening' });
      await order.step('mail', ({ key }) => fail(key === '' ? 400 : 504), { attempts: 1 }).catch(() => null);
      const options = { attempts: 1, maxPause: '1s', undo: () => undefined } as const;
      return await order.step('charge', () => fail(++attempts === 1 ? 504 : 402), options).catch(() => attempts);
    });
    await shop.start();
    equal(await shop.execute(checkout, 'order'), 2);
  } finally {
    await shop.close();
    await client.close();
    await node.close();
  }
}
