/** Changes of a topic that `start` of its publisher refuses, and those that it lets pass. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import * as z from 'zod';

import { json } from '../../../src/client/index.ts';
import type { SchemaResult } from '../../../src/client/index.ts';
import { topic } from '../../../src/kit/index.ts';
import type { EventSchema, Service, TopicOptions } from '../../../src/kit/index.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { readTopic } from '../../../src/kit/topic/topic-list.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

const order = z.object({ order: z.string() });

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 61, nodes: 1 });
});

afterEach(() => {
  vi.restoreAllMocks();
  cluster.close();
});

/** Starts a version of the publisher, and stops it. */
async function deploy(
  events: Readonly<Record<string, EventSchema>>,
  options: Partial<TopicOptions<never>> = {},
): Promise<void> {
  const orders = topic('orders', events, { key: 'order' as never, ...options });
  const shop = simService(cluster, 'shop', { publishes: [orders] });
  await cluster.run(shop.start());
  await cluster.run(shop.close());
}

/** Starts a subscriber that handles these events, and waits until it has reported them. */
async function subscribe(name: string, ...events: readonly string[]): Promise<Service> {
  const service = simService(cluster, name);
  const all = topic('orders', Object.fromEntries(events.map((event) => [event, order])), { key: 'order' });
  for (const event of events) service.on(all[event]!, () => undefined);
  await cluster.run(service.start());
  await cluster.advance(12_000);
  return service;
}

const refusal = (...changes: readonly string[]): object =>
  expect.objectContaining({ code: 'ERR_CONFIG', details: { topic: 'orders', changes } });

test('a field without JSON form does not hide the changes of the others', async () => {
  const first = order.extend({ at: z.coerce.date() });
  await deploy({ paid: first });
  await deploy({ paid: first.extend({ coupon: z.string().optional() }) });
  await expect(deploy({ paid: first.extend({ total: z.int() }) })).rejects.toEqual(
    refusal('paid.coupon: was removed', 'paid.total: must be optional'),
  );
});

/** A schema as valibot has it, and with `toStandardJsonSchema` if there is a JSON Schema. */
function foreignSchema(jsonSchema?: object): EventSchema {
  const validate = (value: unknown): SchemaResult<unknown> => ({ value });
  const converter = jsonSchema === undefined ? {} : { jsonSchema: { input: () => jsonSchema } };
  return { '~standard': { version: 1, vendor: 'other', validate, ...converter } };
}

test('the publisher is warned of schemas whose changes are not checked', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
  const type = 'object';
  await deploy({ paid: foreignSchema({ type }) });
  expect(warn).not.toHaveBeenCalled();
  await expect(deploy({ paid: foreignSchema({ type, required: ['total'] }) })).rejects.toEqual(
    refusal('paid.total: must be optional'),
  );
  await deploy({ paid: foreignSchema({ type }), sent: foreignSchema(), returned: foreignSchema() });
  expect(warn.mock.calls.map(([text]) => text)).toEqual([
    expect.stringContaining('topic orders: changes of the schemas of sent, returned are not checked'),
  ]);
});

test('an event that a subscriber handles is not removed by mistake', async () => {
  await deploy({ paid: order });
  await deploy({ paid: order, refunded: order, sent: order });
  const billing = await subscribe('billing', 'paid', 'refunded');
  const next = { paid: order, returned: order };
  await expect(deploy(next)).rejects.toEqual(refusal('refunded: handled by billing'));
  // A rollback to an earlier version, and back.
  await deploy({ paid: order });
  await deploy({ paid: order, refunded: order, sent: order });
  await expect(deploy(next)).rejects.toThrow('refunded: handled by billing');
  await deploy(next, { removed: ['refunded'] });
  // The new version needs the list no longer.
  await deploy(next);
  await cluster.run(billing.close());
});

test('an event is removed when its last handler has gone, also while the subscriber is down', async () => {
  await deploy({ paid: order, refunded: order });
  await cluster.run((await subscribe('billing', 'paid', 'refunded')).close());
  await expect(deploy({ paid: order })).rejects.toThrow('refunded: handled by billing');
  await cluster.run((await subscribe('billing', 'paid')).close());
  await deploy({ paid: order });
});

test('a service may remove an event together with its own handler', async () => {
  const start = async (...events: readonly string[]): Promise<Service> => {
    const orders = topic('orders', Object.fromEntries(events.map((event) => [event, order])), { key: 'order' });
    const shop = simService(cluster, 'shop', { publishes: [orders] });
    for (const event of events) shop.on(orders[event]!, () => undefined);
    await cluster.run(shop.start());
    await cluster.advance(12_000);
    return shop;
  };
  const older = await start('paid', 'refunded');
  const newer = await start('paid');
  await cluster.run(Promise.all([older.close(), newer.close()]));
});

test('a catalogue without versions, as earlier releases write it, refuses no version', async () => {
  await deploy({ paid: order, refunded: order });
  const billing = await subscribe('billing', 'refunded');
  const client = cluster.client();
  const { schema } = await cluster.run(readTopic(client, 'orders'));
  const { versions, ...earlier } = schema!.value;
  expect(versions).toEqual([['paid', 'refunded']]);
  await cluster.run(client.with(json()).put(new TopicKeys('orders').schema, earlier));
  await deploy({ paid: order });
  await cluster.run(billing.close());
});

test('removed names only events that the topic does not have', () => {
  for (const removed of [['paid'], 'refunded', [7]]) {
    expect(() => topic('orders', { paid: order }, { key: 'order', removed: removed as never })).toThrow(
      expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'removed' } }),
    );
  }
});
