/**
 * Payout service for the fifth release (4ff985d): the time of a run, one run at a time for each
 * key, a token that renews, and callers that share a lease. It must compile and run with every
 * later version, so it never changes.
 */
import { deepEqual, ok, rejects } from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect } from '../../../src/client/index.ts';
import { KvorumError, startNode } from '../../../src/index.ts';
import { oneAtATime, service, sqlite } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';

export async function run(dataDir: string): Promise<void> {
  const node = await startNode({ dataDir: path.join(dataDir, 'node'), http: { port: 0 } });
  const url = String(node.url);
  const database = new DatabaseSync(path.join(dataDir, 'orders.db'));
  const orders = service('orders', { cluster: url, db: sqlite(database), onError: () => undefined });
  try {
    await payOut(orders);
    await shareLease(url);
  } finally {
    await orders.close();
    database.close();
    await node.close();
  }
}

async function payOut(orders: Service): Promise<void> {
  const work: string[] = [];
  const payout = orders.flow('payout', async (run, { amount }: { amount: number }) => {
    const began: number = run.now();
    await run.step('begin', () => void work.push(`+${amount}`));
    await run.sleep(50);
    await run.sleep(50);
    await run.step('end', () => void work.push(`-${amount}`));
    return run.now() - began;
  });
  const payouts = oneAtATime('payouts', payout);
  orders.flow(payouts, payouts.loop);
  await orders.start();

  await orders.tx((tx) => payouts.add(tx, 'seller', 'p1', { amount: 1 }));
  while (work.length === 0) await sleep(10);
  await payouts.add(orders, 'seller', 'p2', { amount: 2 });
  while (work.length < 4) await sleep(10);
  deepEqual(work, ['+1', '-1', '+2', '-2']);
  ok((await orders.execute(payout, 'p1', { amount: 1 })) >= 100);
}

async function shareLease(url: string): Promise<void> {
  const client = connect(url, { token: () => '' });
  try {
    const lease = await client.lease();
    const first = await client.lock('a', { lease });
    await rejects(client.lock('a', { lease }), (error) => KvorumError.is(error, 'ERR_LOCK_HELD'));
    await first.release();
  } finally {
    await client.close();
  }
}
