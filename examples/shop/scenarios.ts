/**
 * Scenarios: what may happen to a shop in a year. `npm run shop -- --scenario NAME` plays one while
 * customers order, and ends with the consistency check.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { cellKilled } from './cell-killed.ts';
import { cellsMoved } from './cells-moved.ts';
import { inParallel, orderAll, PRICES, randomOrder } from './customers.ts';
import { databaseFailover } from './database-failover.ts';
import { faultyDeploy, restoredCluster } from './open-orders.ts';
import {
  deploy,
  isRunning,
  namesOf,
  parkedKeys,
  replay,
  unreadyInstances,
  until,
  waitingForParcels,
} from './operations.ts';
import { primaryKilled } from './primary-killed.ts';
import { cancelledOrders, lateCharge, refusedRefund, renamedStep } from './repairs.ts';
import { slowConsumer } from './slow-consumer.ts';
import { smallPods } from './small-pods.ts';
import type { Stage } from './stage.ts';

export interface Scenario {
  readonly about: string;
  /** Pieces of each item in stock, if it is not plenty. */
  readonly pieces?: number;
  /** Number of kills, and length of the outage; `--kill` and `--time` change them. */
  readonly kills?: number | undefined;
  readonly outageSeconds?: number | undefined;
  /** The scenario needs a PostgreSQL server that it can kill. */
  readonly killsDatabase?: boolean;
  readonly needsPatroni?: boolean;
  readonly needsCells?: boolean;
  /** See `ShopOptions.hasSmallPods`. */
  readonly hasSmallPods?: boolean;
  /** A person takes part, and the shop stays open after the check. */
  readonly isExercise?: boolean;
  /** Resolves with the problems that only this scenario can see. */
  readonly play: (stage: Stage) => Promise<readonly string[]>;
}

/** Describes a scenario with its numbers. */
export function aboutOf({ about, kills, outageSeconds }: Scenario): string {
  const count = kills === undefined ? '' : `, ${kills} times`;
  return outageSeconds === undefined ? `${about}${count}` : `${about}${count}, for ${outageSeconds} s`;
}

const LEASE_MS = 5000;
/** Longest time in which an order must be accepted while the cluster has no majority. */
const ACCEPT_MS = 5000;
/** Orders between two kills of the database, so that it has commits to lose. */
const ORDERS_PER_KILL = 10;
/** Shorter than the lease of an instance, which then stops its work. */
const NODES_FIRST_MS = 1000;
const BUYERS = 1000;
const PIECES_FOR_BUYERS = 100;
const PACKING_MS = 30_000;

/**
 * The bank has charged, and has not answered yet, when the payment service stops. Other instances
 * finish the orders. When the paused ones continue, the time to pack is over, and they must not
 * cancel these orders.
 */
async function pausedOwner({ shop, regulars, log }: Stage): Promise<readonly string[]> {
  const packingMs = 2.5 * LEASE_MS;
  await deploy(shop, 'orders', { SHOP_PACKING_TIMEOUT: `${packingMs}ms` });
  await regulars.orderDuring(async () => {
    for (const at of [0, 1]) {
      await sleep(2000);
      const charged = shop.bank.bookings.length;
      await until(() => shop.bank.bookings.length > charged, 'a charge', 2);
      const paused = ['payments', 'orders'].map((service) => shop.instancesOf(service)[at]!);
      log(`pausing ${namesOf(paused)} for ${(3 * LEASE_MS) / 1000} s, in the middle of a charge`);
      await Promise.all(paused.map((instance) => instance.pause(3 * LEASE_MS)));
    }
    await sleep(packingMs);
  });
  return [];
}

async function killLoop({ shop, regulars, random, log, kills }: Stage): Promise<readonly string[]> {
  await regulars.orderDuring(async () => {
    for (let killed = 1; killed <= kills; killed++) {
      await sleep(random() * 1000);
      // Not any process that runs: if only nodes do, the instances would never get to their start.
      const victim = shop.processes[Math.floor(random() * shop.processes.length)]!;
      await until(() => isRunning(victim), victim.name);
      victim.kill();
      if (killed % 10 === 0) log(`${killed} processes killed`);
    }
  });
  return [];
}

async function databaseKilled({ shop, regulars, random, log, server, kills }: Stage): Promise<readonly string[]> {
  if (server === null) throw new Error('this scenario needs a PostgreSQL server that it can kill');
  await regulars.orderDuring(async () => {
    for (let killed = 1; killed <= kills; killed++) {
      const accepted = shop.accepted.size;
      await until(() => shop.accepted.size >= accepted + ORDERS_PER_KILL, 'new orders');
      await sleep(random() * 1000);
      server.kill();
      if (killed % 5 === 0) log(`PostgreSQL killed ${killed} times`);
    }
  });
  return [];
}

async function noMajority({ shop, regulars, log, outageMs }: Stage): Promise<readonly string[]> {
  const stopped = shop.cellUrls.flatMap((_, cell) => shop.nodesOf(cell).slice(1));
  await regulars.orderDuring(() => sleep(3000));
  log(`stopping ${namesOf(stopped)} for ${outageMs / 1000} s`);
  await Promise.all(stopped.map((node) => node.stop('SIGKILL')));
  let unready: readonly string[] = [];
  const longestMs = await regulars.orderDuring(async () => {
    await sleep(outageMs);
    unready = await unreadyInstances(shop);
  });
  log(`starting them again; each order was accepted within ${Math.ceil(longestMs)} ms`);
  await Promise.all(stopped.map((node) => node.start()));
  return longestMs < ACCEPT_MS ? unready : [...unready, `an order was accepted only after ${Math.round(longestMs)} ms`];
}

async function lightsOut({ shop, regulars, log }: Stage): Promise<readonly string[]> {
  await regulars.orderDuring(async () => {
    await sleep(5000);
    log(`killing ${namesOf(shop.processes)}`);
    for (const process of shop.processes) process.kill();
    await until(() => !shop.processes.some(isRunning), 'the end of all processes');
    await until(() => shop.processes.every(isRunning), 'all processes');
  });
  return [];
}

/**
 * The nodes end first. So the databases contain starts, messages and events that have a position
 * but are not in the cluster, when the instances end too.
 */
async function nodesFirst({ shop, regulars, random, log }: Stage): Promise<readonly string[]> {
  await regulars.orderDuring(async () => {
    await sleep(5000);
    log(`killing ${namesOf(shop.nodes)}, and after ${NODES_FIRST_MS / 1000} s ${namesOf(shop.instances)}`);
    await Promise.all(shop.nodes.map((node) => node.stop('SIGKILL')));
    const accepted = shop.accepted.size;
    await sleep(NODES_FIRST_MS);
    await until(() => shop.accepted.size > accepted, 'an order without a cluster');
    await Promise.all(shop.instances.map((instance) => instance.stop('SIGKILL')));
    log(`starting them again; ${shop.accepted.size - accepted} orders were accepted without a cluster`);
    await Promise.all(shop.processes.map((process) => process.start()));
  });
  // The outbox keeps the order of the transactions. So all orders before this one have started,
  // too.
  await shop.order(randomOrder('last', random));
  await until(async () => (await shop.orderStates()).get('last') !== 'open', 'the end of a later order', 250);
  return [];
}

/** Of two events that cannot be packed, one throws, and the other ends its process. */
async function poison({ shop, regulars, random, log }: Stage): Promise<readonly string[]> {
  const [unprintable, deadly] = ['poison-1', 'poison-2'] as const;
  await deploy(shop, 'inventory', { SHOP_UNPRINTABLE_ORDER: unprintable, SHOP_DEADLY_ORDER: deadly });
  // Only orders that are paid are packed.
  for (const order of [unprintable, deadly]) shop.bank.guaranteed.add(order);
  await regulars.orderDuring(async () => {
    await sleep(2000);
    await orderAll(shop, 2, random, undefined, 2, 'poison-');
    log(`${unprintable} throws, and ${deadly} ends its process`);
    await until(async () => (await parkedKeys(shop)).length === 2, 'two parked events', 500);
  });
  log('both are parked');
  await until(async () => (await shop.check(false)).open <= 2, 'the end of all other orders', 250);
  const { open } = await shop.check(false);
  log('all other orders have ended; deploying a version that can pack the two');
  await deploy(shop, 'inventory', {});
  for (const key of [unprintable, deadly]) await replay(shop, key);
  return open === 2 ? [] : [`${open} orders waited for the new version, not 2`];
}

/**
 * Version 2 charges before it reserves, and both versions get a new step. An instance that lacks the
 * version or the step holds a run, until an instance with the new code takes over.
 */
async function rollingDeploy({ shop, regulars, log }: Stage): Promise<readonly string[]> {
  await regulars.orderDuring(async () => {
    for (const version of ['2', '1']) {
      await sleep(3000);
      log(`deploying version ${version} of the checkout`);
      await deploy(shop, 'orders', { SHOP_VERSION: version });
    }
    log('deploying payments and inventory');
    await deploy(shop, 'payments', {});
    await deploy(shop, 'inventory', {});
  });
  return [];
}

async function soldOut({ shop, log }: Stage): Promise<readonly string[]> {
  log(`${BUYERS} customers want one of ${PIECES_FOR_BUYERS} cups`);
  await inParallel(BUYERS, 50, (number) => {
    const id = `buyer-${number}`;
    // The cup of a declined card could come back after the last customer.
    shop.bank.guaranteed.add(id);
    return shop.order({ id, item: 'cup', quantity: 1, total: PRICES.cup });
  });
  const { paid } = await shop.settle(120_000);
  return paid === PIECES_FOR_BUYERS ? [] : [`${paid} cups were sold, not ${PIECES_FOR_BUYERS}`];
}

async function doubleClick({ shop, random, log }: Stage): Promise<readonly string[]> {
  log('300 orders, each sent three times at once');
  await inParallel(300, 8, async (number) => {
    if (shop.hasUnanswered) return; // the check fails anyway
    const order = randomOrder(`order-${number}`, random);
    await Promise.all([0, 1, 2].map((first) => shop.order(order, first)));
  });
  return [];
}

/** Paid orders are not packed in time, and nobody is there to notice. */
async function lateTimer({ shop, random, log }: Stage): Promise<readonly string[]> {
  await deploy(shop, 'orders', { SHOP_PACKING_TIMEOUT: `${PACKING_MS}ms` });
  await deploy(shop, 'inventory', { SHOP_UNPRINTABLE_ORDER: 'all' });
  await orderAll(shop, 40, random);
  let waiting: readonly string[] = [];
  await until(async () => (waiting = await waitingForParcels(shop)).length >= 10, 'orders without a parcel', 100);
  log(`${waiting.length} orders wait for their parcels; stopping all processes until that takes too long`);
  await Promise.all(shop.processes.map((process) => process.stop('SIGKILL')));
  await sleep(PACKING_MS);
  log('starting them again');
  await Promise.all(shop.nodes.map((node) => node.start()));
  const others = shop.instances.filter((instance) => !shop.instancesOf('inventory').includes(instance));
  await Promise.all(others.map((instance) => instance.start()));
  const isLate = (order: string): boolean => waiting.includes(order);
  await until(async () => !(await waitingForParcels(shop)).some(isLate), 'the timeouts', 500);
  await deploy(shop, 'inventory', {});
  await shop.settle(120_000);
  const states = await shop.orderStates();
  return waiting
    .filter((order) => states.get(order) !== 'cancelled')
    .map((order) => `order ${order} was not packed in time, and is ${states.get(order)}`);
}

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  'paused-owner': { about: 'instances stop in the middle of a charge, for three times their lease', play: pausedOwner },
  'kill-loop': { about: 'kill -9 of instances and nodes', kills: 100, play: killLoop },
  'database-killed': {
    about: 'kill -9 of the PostgreSQL server during commits',
    kills: 20,
    killsDatabase: true,
    play: databaseKilled,
  },
  'database-failover': {
    about: 'PostgreSQL fails over to a replica that lacks its last second',
    killsDatabase: true,
    play: databaseFailover,
  },
  'primary-killed': {
    about: 'kill -9 of the primary under Patroni, each second time with the leader of Kvorum',
    kills: 2,
    needsPatroni: true,
    play: primaryKilled,
  },
  'no-majority': {
    about: 'two of three nodes are down, and the shop is open',
    outageSeconds: 60,
    play: noMajority,
  },
  'cell-killed': {
    about: 'all nodes of a cell are killed, and the other cells go on',
    kills: 2,
    outageSeconds: 20,
    needsCells: true,
    play: cellKilled,
  },
  'lights-out': { about: 'all processes are killed at the same time', play: lightsOut },
  'nodes-first': { about: 'all nodes are killed, then all instances, while orders arrive', play: nodesFirst },
  poison: { about: 'one event throws, and one ends its process; all others continue', play: poison },
  'rolling-deploy': {
    about: 'a step and a version are deployed, and rolled back, while orders are open',
    play: rollingDeploy,
  },
  'small-pods': {
    about: 'each instance has a tenth of a core and uses HTTPS, also during a deploy',
    hasSmallPods: true,
    play: smallPods,
  },
  'renamed-step': { about: 'the step that charges is renamed while 200 orders are open', play: renamedStep },
  'faulty-deploy': { about: 'a deploy with a bug is rolled back while 200 orders are open', play: faultyDeploy },
  restore: {
    about: 'the cluster is restored to a snapshot in which 200 shipped orders are open',
    play: restoredCluster,
  },
  'cells-moved': {
    about: 'the shop moves to two cells, to four, and back to one cluster, with 500 open orders',
    play: cellsMoved,
  },
  'cancelled-orders': {
    about: 'orders are cancelled at any point, with kill -9 of instances',
    kills: 4,
    play: cancelledOrders,
  },
  'late-charge': { about: 'a charge is settled by hand while the bank is at work on it', play: lateCharge },
  'refused-refund': {
    about: 'the bank refuses a refund, and waits for you to settle it',
    isExercise: true,
    play: refusedRefund,
  },
  'sold-out': {
    about: `${BUYERS} customers want ${PIECES_FOR_BUYERS} pieces`,
    pieces: PIECES_FOR_BUYERS,
    play: soldOut,
  },
  'double-click': { about: 'each order is sent three times at once, to both instances', play: doubleClick },
  'late-timer': { about: 'the time to pack expires while all processes are down', play: lateTimer },
  'slow-consumer': {
    about: 'a service is down, at 500 events a second',
    outageSeconds: 600,
    play: slowConsumer,
  },
};
