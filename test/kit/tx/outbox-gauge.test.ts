import { expect, test } from 'vitest';

import type { Database } from '../../../src/kit/index.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { OutboxGauge } from '../../../src/kit/tx/outbox-gauge.ts';
import { heldPosition } from '../../../src/kit/tx/outbox.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { contextWithDatabase, START_MS } from './context.ts';

const PUBLISHED = START_MS * 1000;

/** Adds a row that was written some seconds ago. */
async function addRow(database: Database, seconds: number, position: number, service = 'orders', topic = 'orders') {
  await database.query(
    'insert into kit_outbox (service, position, topic, shard, body, at) values ($1, $2, $3, 0, $4, $5)',
    [service, position, topic, '{}', START_MS - seconds * 1000],
  );
}

/** Lines of `/metrics` with the value. No virtual time passes, which would end the wait for it. */
async function lagOf({ metrics }: KitContext): Promise<string[]> {
  const text = await metrics.registry.getSingleMetricAsString('kvorum_kit_outbox_lag_seconds');
  return text.split('\n').filter((line) => line.startsWith('kvorum'));
}

test('the oldest row counts that waits, whatever it waits for', async () => {
  const time = new VirtualTime();
  const context = await contextWithDatabase(time, { 'kit/s/orders/o': String(PUBLISHED) });
  const { database } = context;
  void new OutboxGauge(context, database);
  const lag = (): Promise<string[]> => lagOf(context);

  await addRow(database, 9000, PUBLISHED);
  await addRow(database, 9000, 0, 'billing');
  expect(await lag()).toEqual(['kvorum_kit_outbox_lag_seconds 0']);
  // A batch that was given positions, new rows, the row of a full topic, and the start of a run.
  await addRow(database, 1, PUBLISHED + 1);
  expect(await lag()).toEqual(['kvorum_kit_outbox_lag_seconds 1']);
  await addRow(database, 3, 0);
  await addRow(database, 2, 0);
  expect(await lag()).toEqual(['kvorum_kit_outbox_lag_seconds 3']);
  await addRow(database, 20, heldPosition('full'));
  await addRow(database, 10, heldPosition('fuller'));
  expect(await lag()).toEqual(['kvorum_kit_outbox_lag_seconds 20']);
  await addRow(database, 9000, -1, '', 'billing');
  await addRow(database, 25, -1, '', 'orders');
  await addRow(database, 30, -256, '', 'orders');
  expect(await lag()).toEqual(['kvorum_kit_outbox_lag_seconds 30']);
});

test('the work does not grow with the table', async () => {
  const time = new VirtualTime();
  const context = await contextWithDatabase(time);
  const { database } = context;
  const plans: string[] = [];
  const query: Database['query'] = async (text, values) => {
    const { rows } = await database.query<{ readonly detail: string }>(`explain query plan ${text}`, values);
    plans.push(...rows.map(({ detail }) => detail).filter((detail) => detail.includes('kit_outbox')));
    return await database.query(text, values);
  };
  void new OutboxGauge(context, { ...database, query });
  await lagOf(context);
  expect(plans.length).toBeGreaterThan(3);
  for (const plan of plans) expect(plan).toMatch(/^SEARCH kit_outbox USING (?:COVERING )?INDEX kit_outbox_position/u);
});

test('without the cluster, the last known position counts', async () => {
  const time = new VirtualTime();
  const entries: Record<string, string> = { 'kit/s/orders/o': String(PUBLISHED) };
  const context = await contextWithDatabase(time, entries);
  const { database, client } = context;
  let isReachable = true;
  const get = (key: string): Promise<unknown> =>
    isReachable ? client.get(key) : Promise.reject(new Error('no node answers'));
  void new OutboxGauge({ ...context, client: { with: () => ({ get }) } as unknown as typeof client }, database);
  await addRow(database, 9000, PUBLISHED);
  expect(await lagOf(context)).toEqual(['kvorum_kit_outbox_lag_seconds 0']);
  isReachable = false;
  await addRow(database, 60, PUBLISHED + 1);
  expect(await lagOf(context)).toEqual(['kvorum_kit_outbox_lag_seconds 60']);
});

test('an instance that cannot read its database exports no value', async () => {
  const time = new VirtualTime();
  const context = await contextWithDatabase(time);
  let answer = (): Promise<never> => Promise.reject(new Error('connection refused'));
  void new OutboxGauge(context, { ...context.database, query: () => answer() });
  expect(await lagOf(context)).toEqual([]);
  answer = () => new Promise(() => undefined);
  const lag = lagOf(context);
  await time.pass(5000);
  expect(await lag).toEqual([]);
});
