/** Scenario `slow-consumer`: a service is down while another one publishes 500 events a second. */
import { setTimeout as sleep } from 'node:timers/promises';

import { connect, connectCells } from '../../src/client/index.ts';
import { service } from '../../src/kit/index.ts';
import type { Service } from '../../src/kit/index.ts';
import { visitEvents } from './contracts.ts';
import { PRICES } from './customers.ts';
import { openDatabase } from './databases.ts';
import type { Stage } from './stage.ts';
import type { Shop } from './shop.ts';

const PER_SECOND = 500;
const BATCH_MS = 100;
const MIN_CATCH_UP_MS = 120_000;

export async function slowConsumer({ shop, regulars, log, outageMs }: Stage): Promise<readonly string[]> {
  const analytics = await shop.addInstance('analytics', 1);
  await analytics.start();
  // On a busy machine, the first start may fail. A subscriber misses the events before its start.
  while (analytics.state !== 'running') await sleep(100);
  const cluster = shop.hasCells ? await connectCells(shop.cellUrls) : connect(shop.homeUrls);
  const database = openDatabase(await shop.databases.create('website'));
  const website = service('website', { cluster, db: database.db });
  await website.start();
  const visits = new Map<string, number>();
  try {
    await regulars.orderDuring(async () => {
      await publishVisits(website, visits, 2000);
      log(`stopping analytics for ${outageMs / 1000} s`);
      await analytics.stop();
      await publishVisits(website, visits, outageMs);
      const total = [...visits.values()].reduce((sum, count) => sum + count, 0);
      log(`${total - (await processed(shop))} events wait; starting analytics again`);
      const began = performance.now();
      await analytics.start();
      const catchUpMs = Math.max(MIN_CATCH_UP_MS, 2 * outageMs);
      let count = 0;
      while ((count = await processed(shop)) < total && performance.now() - began < catchUpMs) await sleep(100);
      log(`${count} of ${total} events are processed, ${Math.round(performance.now() - began)} ms after the start`);
    });
    return await differences(visits, shop);
  } finally {
    await website.close();
    await cluster.close();
    await database.close();
  }
}

/** `visits`: number of visits so far, by item. */
export async function publishVisits(website: Service, visits: Map<string, number>, durationMs: number): Promise<void> {
  const items = Object.keys(PRICES);
  const began = performance.now();
  for (let published = 0; published < (PER_SECOND * durationMs) / 1000;) {
    await website.tx((tx) => {
      for (let i = 0; i < (PER_SECOND * BATCH_MS) / 1000; i++) {
        const item = items[published++ % items.length]!;
        const number = (visits.get(item) ?? 0) + 1;
        visits.set(item, number);
        tx.publish(visitEvents.viewed, { item, number });
      }
    });
    await sleep(Math.max(0, began + (published / PER_SECOND) * 1000 - performance.now()));
  }
}

export async function processed(shop: Shop): Promise<number> {
  const rows = await shop.databases.query<{ count: number }>('analytics', 'select count from visits');
  return rows.reduce((sum, { count }) => sum + count, 0);
}

/** Each visit must have been counted once, in the order of its item. */
export async function differences(visits: ReadonlyMap<string, number>, shop: Shop): Promise<string[]> {
  const rows = await shop.databases.query<{ item: string; count: number; wrong: number }>(
    'analytics',
    'select item, count, wrong from visits',
  );
  const counted = new Map(rows.map((row) => [row.item, row]));
  return [...visits].flatMap(([item, expected]) => {
    const { count = 0, wrong = 0 } = counted.get(item) ?? {};
    return [
      ...(count === expected ? [] : [`${item}: ${count} visits were counted, not ${expected}`]),
      ...(wrong === 0 ? [] : [`${item}: ${wrong} visits were counted out of order`]),
    ];
  });
}
