/** Tests code that changes the values of caches, settings and events. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { percent, topic } from '../../src/kit/index.ts';
import { ownCopy } from '../../src/kit/own-copy.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { simService } from './sim.ts';

test('a copy has objects of its own, with their cycles and prototypes', () => {
  const row = Object.assign(Object.create(null) as object, { at: new Date(5) });
  const value = { rows: new Map([['a', [row]]]), tags: new Set(['new']), self: {} };
  value.self = value;
  const copy = ownCopy(value);
  expect(copy).toStrictEqual(value);
  expect(copy.self).toBe(copy);
  copy.rows.get('a')![0]!.at.setTime(0);
  copy.tags.clear();
  expect([row.at.getTime(), value.tags.size]).toEqual([5, 1]);
});

test('frozen objects and instances of classes are shared', () => {
  for (const value of [Object.freeze([1]), new URL('https://bank.example')]) expect(ownCopy([value])[0]).toBe(value);
});

test('a field with the name __proto__ stays a field', () => {
  const text = '{"__proto__":{"isAdmin":true}}';
  expect(JSON.stringify(ownCopy(JSON.parse(text)))).toBe(text);
});

describe('a service', () => {
  let cluster: SimCluster;

  beforeEach(async () => {
    cluster = await simCluster({ seed: 30, nodes: 1 });
  });

  afterEach(() => cluster.close());

  test('changes a value of a cache, and the next caller gets the loaded one', async () => {
    const orders = simService(cluster, 'orders');
    const loaded = { prices: [100] };
    const products = orders.cache('products', () => loaded);
    await cluster.run(orders.start());
    (await products.get('cup')).prices[0] = 70;
    loaded.prices[0] = 0;
    expect(await products.get('cup')).toEqual({ prices: [100] });
  });

  test('changes the value of a setting, and the next reader gets the stored one', async () => {
    const orders = simService(cluster, 'orders');
    const rules = orders.setting('rules', z.object({ vat: z.number(), express: percent() }), { vat: 19, express: 0 });
    rules.onChange((value) => (value.vat = 0));
    await cluster.run(orders.start());
    await cluster.run(rules.set({ vat: 21, express: 100 }));
    rules.value.vat = 7;
    expect([rules.value.vat, rules.value.express.isEnabledFor('ann')]).toEqual([21, true]);
  });

  test('changes an event after publishing and in its handler, and each attempt gets the first data', async () => {
    const events = topic('orders', { paid: { type: 'object' } }, { key: 'order' });
    const orders = simService(cluster, 'orders', { publishes: [events], onError: () => undefined });
    const totals: unknown[] = [];
    orders.on(events.paid, ({ data }) => {
      totals.push(data['total']);
      data['total'] = 0;
      if (totals.length < 3) throw new Error('no connection');
    });
    await cluster.run(orders.start());
    const paid = { order: '1', total: 100 };
    const published = orders.publish(events.paid, paid);
    paid.total = 70;
    await cluster.run(published);
    await cluster.until(() => totals.length === 3, 'the handler succeeds');
    expect(totals).toEqual([100, 100, 100]);
  });
});
