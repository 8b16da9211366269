/**
 * The scenario `primary-killed`: the databases run under Patroni, which keeps its leader key in the
 * shop's own cluster. Replication is synchronous, so a failover loses no commit.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { connect } from '../../src/client/index.ts';
import { until } from './operations.ts';
import type { ShopProcess } from './processes.ts';
import type { Shop } from './shop.ts';
import type { Stage } from './stage.ts';

/** Orders before each kill and after the last one, so that each primary has commits to lose. */
const ORDERS = 20;

export async function primaryKilled({ shop, regulars, log, kills }: Stage): Promise<readonly string[]> {
  const { patroni } = shop;
  if (patroni === null) throw new Error('this scenario needs --db patroni');
  const moreOrders = async (): Promise<void> => {
    const accepted = shop.accepted.size;
    await until(() => shop.accepted.size >= accepted + ORDERS, 'new orders');
  };
  await regulars.orderDuring(async () => {
    for (let kill = 1; kill <= kills; kill++) {
      await moreOrders();
      const primary = await patroni.healthyPrimary();
      const leader = kill % 2 === 0 ? await leaderOf(shop) : null;
      const also = leader === null ? '' : `, and ${leader.name}, the leader of Kvorum`;
      log(`${shop.accepted.size} orders accepted: kill -9 ${primary.name}, the primary${also}`);
      leader?.kill();
      log(`${(await patroni.failOver(primary)).name} is the primary`);
    }
    await moreOrders();
  });
  return [];
}

/** Kills the primary when half of the orders are accepted. Without Patroni it does nothing. */
export async function killPrimaryHalfway(shop: Shop, orders: number): Promise<void> {
  const { patroni } = shop;
  if (patroni === null) return;
  while (shop.accepted.size < orders / 2 && !shop.hasUnanswered) await sleep(20);
  const primary = await patroni.healthyPrimary();
  console.log(`${String(shop.accepted.size).padStart(5)} orders accepted: kill -9 ${primary.name}, the primary`);
  await patroni.failOver(primary);
}

async function leaderOf(shop: Shop): Promise<ShopProcess | null> {
  const client = connect(shop.homeUrls);
  let found: ShopProcess | null = null;
  try {
    await until(async () => {
      const { leader } = await client.cluster();
      found = shop.nodes.find(({ name }) => name === leader) ?? null;
      return found !== null;
    }, 'a leader');
  } finally {
    await client.close();
  }
  return found;
}
