/**
 * Scenario `small-pods`: each instance has a tenth of a core from its start on, as under the limit
 * `cpu: 100m` of Kubernetes, and reaches the nodes over HTTPS.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { cpuShare } from './cpu-limit.ts';
import { randomOrder } from './customers.ts';
import { deploy, until } from './operations.ts';
import { SERVICES } from './shop.ts';
import type { Stage } from './stage.ts';

/** Pause after each order: a load that such instances can carry. */
const PAUSE_MS = 500;
/** Orders that must end before the deploy, and again after it. */
const ORDERS = 20;
/** The only output of a healthy instance: a declined card, and Node's hint after a warning. */
const EXPECTED = /\/charges has status 402|--trace-warnings|^$/u;

export async function smallPods({ shop, random, log }: Stage): Promise<readonly string[]> {
  let isOver = false;
  const customer = async (): Promise<void> => {
    for (let number = 1; !isOver; number++) {
      await shop.order(randomOrder(`order-${number}`, random), number);
      await sleep(PAUSE_MS);
    }
  };
  const ended = async (): Promise<number> =>
    [...(await shop.orderStates()).values()].filter((state) => state !== 'open').length;
  const operator = async (): Promise<readonly string[]> => {
    await until(async () => (await ended()) >= ORDERS, 'the first orders', 500);
    const before = await ended();
    log(`${before} orders have ended; deploying all services, one instance of each at a time`);
    await Promise.all(SERVICES.map((service) => deploy(shop, service, {})));
    const after = await ended();
    log(`deployed; ${after - before} orders have ended meanwhile`);
    await until(async () => (await ended()) >= after + ORDERS, 'orders after the deploy', 500);
    return after > before ? [] : ['no order has ended during the deploy'];
  };
  const [problems] = await Promise.all([operator().finally(() => (isOver = true)), customer()]);
  await shop.settle();
  log(`a tenth of the reference core was ${cpuShare(Infinity).toFixed(2)} of a core of this machine`);
  const lines = shop.instances.flatMap(({ name, output }) =>
    output.filter((line) => !EXPECTED.test(line)).map((line) => `${name}: ${line}`),
  );
  return [...problems, ...lines];
}
