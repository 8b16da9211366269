/** Scenario `cells-moved`: the shop moves between sets of cells, and accepts orders all the time. */
import { formatCells } from '../../src/client/cells/cell-tools.ts';
import { connect, connectCells } from '../../src/client/index.ts';
import { service } from '../../src/kit/index.ts';
import type { Service } from '../../src/kit/index.ts';
import { orderAll } from './customers.ts';
import { openDatabase } from './databases.ts';
import { deploy, parkedKeys, runKvorum, until } from './operations.ts';
import { retryParked } from './repairs.ts';
import { SERVICES } from './shop.ts';
import type { NodeSet, Shop } from './shop.ts';
import { differences, processed, publishVisits } from './slow-consumer.ts';
import type { Stage } from './stage.ts';

const OPEN_ORDERS = 500;
/** Time in which the website publishes 500 events. */
const VISITS_MS = 1000;
/** Numbers of cells. Null: one cluster. */
const SETS = [2, 4, null];
/** The inventory parks the event of each order, so that all orders stay open. */
const NO_PARCELS = { SHOP_UNPRINTABLE_ORDER: 'all' };

export async function cellsMoved(stage: Stage): Promise<readonly string[]> {
  const { shop, random, log } = stage;
  await deploy(shop, 'inventory', NO_PARCELS);
  for (let number = 1; number <= OPEN_ORDERS; number++) shop.bank.guaranteed.add(`open-${number}`);
  await orderAll(shop, OPEN_ORDERS, random, undefined, undefined, 'open-');
  await until(() => shop.bank.bookings.length >= OPEN_ORDERS, 'all charges', 100);
  const problems: string[] = [];
  // This subscriber is down during all moves.
  const analytics = await shop.addInstance('analytics', 1);
  await analytics.start();
  await analytics.stop();
  const visits = new Map<string, number>();
  const total = (): number => [...visits.values()].reduce((sum, count) => sum + count, 0);
  for (const cells of SETS) {
    await withWebsite(shop, async (website) => {
      await publishVisits(website, visits, VISITS_MS);
      await until(() => hasPublished(shop), 'the relay of the website', 100);
      await publishVisits(website, visits, VISITS_MS);
    });
    log(`${(await parkedKeys(shop)).length} events are parked, and ${total()} wait for analytics`);
    problems.push(...(await move(stage, cells)));
  }
  await withWebsite(shop, async () => {
    await analytics.deploy(variablesOf(shop));
    await until(async () => (await processed(shop)) >= total(), 'the events of analytics', 100);
  });
  problems.push(...(await differences(visits, shop)));
  log('packing all orders');
  await deploy(shop, 'inventory', variablesOf(shop));
  for (const urls of shop.cellUrls) await retryParked(urls);
  await shop.settle();
  const refunds = shop.bank.bookings.filter(({ order, amount }) => amount < 0 && order.startsWith('open-'));
  return [...problems, ...refunds.map(({ order }) => `order ${order} was refunded`)];
}

async function move({ shop, regulars, log }: Stage, cells: number | null): Promise<readonly string[]> {
  log(`starting ${cells === null ? 'one cluster' : `${cells} cells`}`);
  const set = await shop.startSet(cells);
  const services = [...SERVICES, 'analytics', 'website'];
  const databases = await Promise.all(services.map(async (name) => `${name}=${await shop.databases.create(name)}`));
  const command = [
    'cells',
    'move',
    '--from',
    formatCells(shop.cellUrls),
    '--to',
    formatCells(set.urls),
    '--timeout',
    '30s',
    ...databases.flatMap((database) => ['--database', database]),
  ];
  const refusal = await runKvorum(...command).catch((error: Error) => error.message);
  if (!refusal.includes('the old set is in use by')) throw new Error(`running instances were not refused: ${refusal}`);
  const accepted = shop.accepted.size;
  const longestMs = await regulars.orderDuring(async () => {
    log('stopping all work');
    for (const instance of shop.instances) instance.stopWork();
    log((await runKvorum(...command, '--wait', '2m')).split('\n')[0]!);
    await restart(shop, set);
  });
  log(`${shop.accepted.size - accepted} orders were accepted meanwhile, each within ${Math.ceil(longestMs)} ms`);
  const open = [...(await shop.orderStates())].filter(([id, state]) => id.startsWith('open-') && state === 'open');
  return open.length === OPEN_ORDERS ? [] : [`${open.length} of ${OPEN_ORDERS} orders are open`];
}

/** One instance of the order service is up at any time. */
async function restart(shop: Shop, set: NodeSet): Promise<void> {
  const old = shop.useSet(set);
  const variables = { ...variablesOf(shop), ...NO_PARCELS };
  try {
    await Promise.all(SERVICES.map((name) => deploy(shop, name, variables)));
  } finally {
    await Promise.all(old.map((node) => node.stop()));
  }
}

function variablesOf({ cellUrls, hasCells }: Shop): Record<string, string> {
  const endpoints = formatCells(cellUrls);
  return { KVORUM_ENDPOINTS: hasCells ? '' : endpoints, KVORUM_CELLS: hasCells ? endpoints : '' };
}

async function withWebsite(shop: Shop, use: (website: Service) => Promise<void>): Promise<void> {
  const cluster = shop.hasCells ? await connectCells(shop.cellUrls) : connect(shop.homeUrls);
  const database = openDatabase(await shop.databases.create('website'));
  const website = service('website', { cluster, db: database.db });
  try {
    await website.start();
    await use(website);
  } finally {
    await website.close();
    await cluster.close();
    await database.close();
  }
}

async function hasPublished(shop: Shop): Promise<boolean> {
  return (await shop.databases.query('website', 'select id from kit_outbox where position = 0 limit 1')).length === 0;
}
