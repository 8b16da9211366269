/** Scenarios in which a deploy or a restore meets paid orders that wait for their parcels. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { orderAll } from './customers.ts';
import { deploy, openCheckouts, runKvorum, until, waitingForParcels } from './operations.ts';
import { OPEN_ORDERS, retryParked } from './repairs.ts';
import type { Shop } from './shop.ts';
import type { Stage } from './stage.ts';

/** Long enough to charge and pack all orders on a small machine. */
const PACKING_MS = 90_000;

async function chargeAll({ shop, random }: Stage): Promise<void> {
  await deploy(shop, 'inventory', { SHOP_UNPRINTABLE_ORDER: 'all' });
  for (let number = 1; number <= OPEN_ORDERS; number++) shop.bank.guaranteed.add(`order-${number}`);
  await orderAll(shop, OPEN_ORDERS, random);
  await until(async () => (await waitingForParcels(shop)).length === OPEN_ORDERS, 'all charges', 1000);
}

async function packAll(shop: Shop): Promise<void> {
  await deploy(shop, 'inventory', {});
  for (const urls of shop.cellUrls) await retryParked(urls);
}

function refundsOf(shop: Shop): readonly string[] {
  return shop.bank.bookings.filter(({ amount }) => amount < 0).map(({ order }) => `order ${order} was refunded`);
}

/** The new version throws an ordinary error between two steps that all orders have finished. */
export async function faultyDeploy(stage: Stage): Promise<readonly string[]> {
  const { shop, log } = stage;
  await chargeAll(stage);
  log(`${OPEN_ORDERS} orders are charged; deploying a version that throws after the charge, and packing them`);
  await deploy(shop, 'orders', { SHOP_NEEDS_ADDRESS: '1' });
  await packAll(shop);
  await until(async () => (await openCheckouts(shop)).every(({ state }) => state === 'held'), 'the replays', 1000);
  const held = (await openCheckouts(shop)).length;
  log(`${held} orders are held; rolling back`);
  await deploy(shop, 'orders', {});
  await shop.settle();
  return [...(held === OPEN_ORDERS ? [] : [`${held} orders were held, not ${OPEN_ORDERS}`]), ...refundsOf(shop)];
}

/** The orders are packed in time, after the snapshot. In the restored cluster, they are overdue. */
export async function restoredCluster(stage: Stage): Promise<readonly string[]> {
  const { shop, log } = stage;
  if (shop.hasCells) throw new Error('this scenario restores one cluster: leave --cells out');
  await deploy(shop, 'orders', { SHOP_PACKING_TIMEOUT: `${PACKING_MS}ms` });
  await chargeAll(stage);
  const overdueAt = performance.now() + PACKING_MS;
  const snapshot = join(shop.folder, 'nightly.kvorum');
  await runKvorum('snapshot', 'save', snapshot, '--endpoints', shop.homeUrls.join());
  log(`saved a snapshot with ${OPEN_ORDERS} open orders; packing them`);
  await packAll(shop);
  const { paid } = await shop.settle();
  const refunds = refundsOf(shop).length;
  log(`${paid} orders are paid and packed; the cluster is lost until the time to pack is over`);
  await Promise.all(shop.nodes.map((node) => node.stop('SIGKILL')));
  await sleep(Math.max(0, overdueAt - performance.now()));
  await shop.restore(snapshot);
  log('restored the snapshot');
  await until(async () => (await openCheckouts(shop)).length === 0, 'the end of the restored runs', 1000);
  return refundsOf(shop).slice(refunds);
}
