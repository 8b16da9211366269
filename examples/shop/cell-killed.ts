/** Scenario `cell-killed`: all nodes of a cell are killed, while the other cells go on. */
import { setTimeout as sleep } from 'node:timers/promises';

import { cellOfKey } from '../../src/kit/cells/cell-place.ts';
import { namesOf, unreadyInstances, until } from './operations.ts';
import type { Shop } from './shop.ts';
import type { Stage } from './stage.ts';

/** Orders of the killed cell, and orders of the other cells, that each outage has at least. */
const ORDERS = 10;

/** The home cell is the second victim: it also has the registry, by which the services meet. */
export async function cellKilled(stage: Stage): Promise<readonly string[]> {
  const count = stage.shop.cellUrls.length;
  const problems: string[] = [];
  for (let kill = 1; kill <= stage.kills; kill++) problems.push(...(await outage(stage, kill % count)));
  return problems;
}

async function outage({ shop, regulars, log, outageMs }: Stage, cell: number): Promise<readonly string[]> {
  const nodes = shop.nodesOf(cell);
  const isOfCell = (order: string): boolean => cellOfKey(order, shop.cellUrls.length) === cell;
  let earlier = new Set<string>();
  const placed = (isWanted: (order: string) => boolean): string[] =>
    [...shop.accepted].filter((order) => !earlier.has(order) && isWanted(order));
  const isOfOthers = (order: string): boolean => !isOfCell(order);

  const longestMs = await regulars.orderDuring(async () => {
    const accepted = shop.accepted.size;
    await until(() => shop.accepted.size >= accepted + 2 * ORDERS, 'new orders');
    log(`kill -9 ${namesOf(nodes)}: cell ${cell} is down`);
    await Promise.all(nodes.map((node) => node.stop('SIGKILL')));
    earlier = new Set((await shop.orderStates()).keys());
    await sleep(outageMs);
    await until(() => [isOfCell, isOfOthers].every((kind) => placed(kind).length >= ORDERS), 'orders in all cells');
  });
  const [own, others] = [placed(isOfCell), placed(isOfOthers)];
  log(`each order was accepted within ${Math.ceil(longestMs)} ms`);
  await untilEnded(shop, others, `the orders of the other cells, while cell ${cell} is down`);
  const waiting = await openAmong(shop, own);
  const unready = await unreadyInstances(shop);
  log(`${others.length} new orders of the other cells have ended; ${waiting.length} new orders of cell ${cell} wait`);

  log(`starting cell ${cell} again`);
  await Promise.all(nodes.map((node) => node.start()));
  log('its nodes are ready');
  await untilEnded(shop, own, `the orders of cell ${cell}`);
  log(`the ${own.length} orders of cell ${cell} have ended`);
  const early = own.filter((order) => !waiting.includes(order));
  return [...unready, ...early.map((order) => `order ${order} has ended while its cell ${cell} was down`)];
}

async function openAmong(shop: Shop, orders: readonly string[]): Promise<string[]> {
  const states = await shop.orderStates();
  return orders.filter((order) => states.get(order) === 'open');
}

async function untilEnded(shop: Shop, orders: readonly string[], awaited: string): Promise<void> {
  await until(async () => (await openAmong(shop, orders)).length === 0, awaited, 100);
}
