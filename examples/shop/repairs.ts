/** Scenarios in which people change the checkout, cancel orders and repair them. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { formatCells } from '../../src/client/cells/cell-tools.ts';
import { connect } from '../../src/client/index.ts';
import { repairParked } from '../../src/kit/flow/repair/repair-calls.ts';
import type { RunDescription } from '../../src/kit/index.ts';
import { listParked } from '../../src/kit/topic/inspection.ts';
import { inParallel, orderAll, PRICES, randomOrder } from './customers.ts';
import { deploy, exitCodeOf, isRunning, kvorum, openCheckouts, until, waitingForParcels } from './operations.ts';
import type { Shop } from './shop.ts';
import type { Stage } from './stage.ts';

export const OPEN_ORDERS = 200;
const CANCELLED_ORDERS = 150;
/** Exit code of a repair that the state of the run does not allow. */
const REFUSED = 4;
const CUP = { id: '42', item: 'cup', quantity: 1, total: PRICES.cup };

/** All orders are charged, and wait for their parcels, when the step `charge` becomes `pay`. */
export async function renamedStep({ shop, random, log }: Stage): Promise<readonly string[]> {
  await deploy(shop, 'orders', { SHOP_BANK_STEP: 'charge' });
  await deploy(shop, 'inventory', { SHOP_UNPRINTABLE_ORDER: 'all' });
  for (let number = 1; number <= OPEN_ORDERS; number++) shop.bank.guaranteed.add(`order-${number}`);
  await orderAll(shop, OPEN_ORDERS, random);
  await until(async () => (await waitingForParcels(shop)).length === OPEN_ORDERS, 'all charges', 1000);
  log(`${OPEN_ORDERS} orders are charged; deploying a version that calls the step pay, and packing them`);
  await deploy(shop, 'orders', { SHOP_BANK_STEP: 'pay' });
  await deploy(shop, 'inventory', {});
  for (const urls of shop.cellUrls) await retryParked(urls);
  await until(async () => (await openCheckouts(shop)).every(({ state }) => state === 'held'), 'the replays', 1000);
  const held = (await openCheckouts(shop)).length;
  log(`${held} orders are held; deploying a version with was: 'charge'`);
  await deploy(shop, 'orders', { SHOP_BANK_STEP: 'pay', SHOP_BANK_STEP_WAS: 'charge' });
  return held === OPEN_ORDERS ? [] : [`${held} orders were held, not ${OPEN_ORDERS}`];
}

export async function retryParked(urls: readonly string[]): Promise<void> {
  const client = connect(urls);
  try {
    const parked = await listParked(client, 'inventory');
    await inParallel(parked.length, 16, async (number) => {
      await repairParked(client, { service: 'inventory', ...parked[number - 1]! }, 'retry').catch((error: unknown) => {
        // The new version may have packed the order already.
        if ((error as { code?: unknown }).code !== 'ERR_NOT_FOUND') throw error;
      });
    });
  } finally {
    await client.close();
  }
}

/** Each customer cancels at another moment of the checkout, while instances are killed. */
export async function cancelledOrders({ shop, random, log, kills }: Stage): Promise<readonly string[]> {
  const answers = new Map<string, boolean>();
  const killAll = async (): Promise<void> => {
    for (let killed = 1; killed <= kills; killed++) {
      await until(() => answers.size >= (killed * CANCELLED_ORDERS) / (kills + 1), 'more cancels');
      const victim = shop.instances[Math.floor(random() * shop.instances.length)]!;
      await until(() => isRunning(victim), victim.name);
      victim.kill();
    }
  };
  const customers = inParallel(CANCELLED_ORDERS, 16, async (number) => {
    const order = randomOrder(`order-${number}`, random);
    await shop.order(order);
    // From 2 ms to 2 s, since the speed of the machine decides how long a checkout takes.
    await sleep(2 * 1000 ** random());
    answers.set(order.id, await cancel(shop, order.id));
  });
  await Promise.all([customers, killAll()]);
  const cancelled = [...answers].filter(([, isCancelled]) => isCancelled).map(([id]) => id);
  const refunds = shop.bank.bookings.filter(({ amount }) => amount < 0).length;
  log(`${cancelled.length} cancels came in time, ${answers.size - cancelled.length} too late; ${refunds} refunds`);
  const states = await shop.orderStates();
  return cancelled.flatMap((id) =>
    states.get(id) === 'cancelled' ? [] : `order ${id} is ${states.get(id)} after its cancel`,
  );
}

/** Repeats the request until it has an answer. Resolves with false if the order is paid. */
async function cancel(shop: Shop, id: string): Promise<boolean> {
  let status = 0;
  let attempt = 0;
  await until(async () => {
    const url = `${shop.orderUrls[attempt++ % shop.orderUrls.length]!}/orders/${id}`;
    status = await fetch(url, { method: 'DELETE' }).then(
      async (response) => (await response.text(), response.status),
      () => 0,
    );
    return status === 200 || status === 409;
  }, `the cancel of ${id}`);
  return status === 200;
}

/** An impatient clerk settles a charge while the bank is still at work on it. */
export async function lateCharge({ shop, log }: Stage): Promise<readonly string[]> {
  shop.bank.guaranteed.add(CUP.id);
  // The step waits 10 s for the payment service. It gets its answer when the request is stored.
  const answer = shop.bank.delayAnswers();
  await shop.order(CUP);
  await until(() => shop.bank.bookings.length > 0, 'the charge');
  log('the bank has charged, and does not answer yet; settling the step charge');
  const settled = exitCodeOf(
    kvorum(shop, 'settle', 'orders', 'checkout', CUP.id, '--step', 'charge', '--note', 'cash'),
  );
  let hasEnded = false;
  void settled.then(() => (hasEnded = true));
  await until(async () => hasEnded || (await lookUp(shop)).requestedRepairs !== undefined, 'the request');
  answer();
  const code = await settled;
  log(code === REFUSED ? 'the step has succeeded, and settle was refused' : 'the attempt has failed, and is settled');
  const { repairs } = await lookUp(shop);
  const isAgreed = code === REFUSED ? repairs.length === 0 : code === 0 && repairs.length === 1;
  return isAgreed ? [] : [`settle has ended with ${String(code)}, and the record has ${repairs.length} repairs`];
}

/** Waits for a person who follows the runbook in docs/workflows/stuck-runs.md. */
export async function refusedRefund({ shop, log }: Stage): Promise<readonly string[]> {
  shop.bank.guaranteed.add(CUP.id);
  shop.bank.closedAccounts.add(CUP.id);
  await deploy(shop, 'inventory', { SHOP_UNPRINTABLE_ORDER: CUP.id });
  await shop.order(CUP);
  await until(async () => (await waitingForParcels(shop)).length > 0, 'the charge', 500);
  await kvorum(shop, 'cancel', 'orders', 'checkout', CUP.id, '--reason', 'the customer has moved abroad');
  await until(async () => (await lookUp(shop)).reason?.includes('undo of charge') === true, 'the refusal', 1000);
  log(`order ${CUP.id} was charged and cancelled, and the bank refuses its refund. In a second terminal:\n`);
  console.log(
    `export ${shop.hasCells ? `KVORUM_CELLS='${formatCells(shop.cellUrls)}'` : `KVORUM_ENDPOINTS=${shop.homeUrls.join(',')}`}`,
  );
  console.log(`alias kvorum='"${process.execPath}" "${join(import.meta.dirname, '../../cmd/kvorum.ts')}"'\n`);
  log(`follow "An order is stuck" in docs/workflows/stuck-runs.md. The console is at ${shop.homeUrls[0]!}/`);
  log('the order is under Flows, orders. The parked event of inventory needs no repair');
  while ((await shop.orderStates()).get(CUP.id) === 'open') await sleep(500);
  log('the refund is settled, and the clerk pays the money back');
  shop.bank.bookings.push({ order: CUP.id, amount: -CUP.total });
  return [];
}

async function lookUp(shop: Shop): Promise<RunDescription> {
  return JSON.parse(await kvorum(shop, 'run', 'orders', 'checkout', CUP.id)) as RunDescription;
}
