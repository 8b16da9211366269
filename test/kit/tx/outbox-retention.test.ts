import { DatabaseSync } from 'node:sqlite';
import { expect, test } from 'vitest';

import { service, sqlite, topic } from '../../../src/kit/index.ts';
import { OUTBOX_RETENTION_MS } from '../../../src/kit/tx/cleaner.ts';
import { resolveBackup, type BackupPlan } from '../../../src/node/options/backup-options.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { publishedData } from '../topic/published.ts';

const orderEvents = topic('orders', { paid: { type: 'object', required: ['order'] } as const }, { key: 'order' });

test.each([
  ['deleted', '1m', ['c'], 1],
  ['kept', '1h', ['b', 'c'], 0],
])(
  'a cluster restored to a state before %s rows of the outbox, kept for %s, gets %j and %i report',
  async (_, outboxRetention, repeated, reports) => {
    const cluster = await simCluster({ seed: 71, nodes: 1 });
    const client = cluster.client();
    const connection = new DatabaseSync(':memory:');
    const errors: unknown[] = [];
    const orders = simService(cluster, 'orders', {
      outboxRetention,
      onError: (error) => errors.push(error),
      db: sqlite(connection, { environment: kitEnvironment(cluster) }),
    });
    // A subscriber that is down, so that the events stay.
    await cluster.run(client.put('kit/t/orders/c/billing/0', '{"position":0,"starts":0}'));
    await cluster.run(orders.start());
    // Until this instance owns all shards.
    await cluster.advance(5000);
    const publish = async (order: string): Promise<string> => {
      await cluster.run(orders.publish(orderEvents.paid, { order }));
      await cluster.advance(1000);
      return (await cluster.run(client.get('kit/s/orders/o')))!.value;
    };
    const snapshot = await publish('a');
    await publish('b');
    await publish('c');
    await cluster.advance(125_000);
    expect(errors).toEqual([]);
    await cluster.run(client.deleteRange({ prefix: 'kit/t/orders/e/' }));
    await cluster.run(client.put('kit/s/orders/o', snapshot));
    await cluster.advance(20_000);
    const published = await cluster.run(publishedData<{ order: string }>(client, 'orders'));
    expect(published.map(({ order }) => order).toSorted()).toEqual(repeated);
    const report = { code: 'ERR_CONFIG', message: expect.stringContaining('`outboxRetention` must exceed') };
    expect(errors).toEqual(Array.from({ length: reports }, () => expect.objectContaining(report)));
    await cluster.run(orders.close());
    cluster.close();
    connection.close();
  },
);

test('the retention of the outbox is a duration', () => {
  expect(() => service('orders', { outboxRetention: 'two days' })).toThrow('outboxRetention must be a duration');
});

test('by default, the outbox lasts longer than the backups reach back', () => {
  const { everyMs, keep } = resolveBackup({ backup: { to: 's3://backups/shop' } }, 'data') as BackupPlan;
  expect(OUTBOX_RETENTION_MS).toBeGreaterThan((keep + 1) * everyMs);
});
