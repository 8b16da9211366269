import { afterEach, beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import type { Client, StandardSchema } from '../../../src/client/index.ts';
import { percent } from '../../../src/kit/index.ts';
import { changeSetting } from '../../../src/kit/setting/change-setting.ts';
import type { SettingChange, SettingChanged } from '../../../src/kit/setting/change-setting.ts';
import { listSettings } from '../../../src/kit/setting/setting-list.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { SimProcess } from '../sim-process.ts';
import { kitEnvironment } from '../sim.ts';

const RANGE = z.object({ min: z.number(), max: z.number() }).refine(({ min, max }) => min <= max, 'min exceeds max');

let cluster: SimCluster;
let client: Client;

beforeEach(async () => {
  cluster = await simCluster({ seed: 5 });
  client = cluster.client();
});
afterEach(() => cluster.close());

async function start(schema: StandardSchema, initial: unknown, { name = 'orders', version = '1' } = {}) {
  const process = new SimProcess(cluster);
  const service = process.service(name, { onError: () => undefined });
  const setting = service.setting('orders/rules', schema, initial);
  await cluster.run(service.start({ version }));
  return { process, service, setting };
}

const change = (value: unknown, more: Partial<SettingChange> = {}): Promise<SettingChanged> =>
  changeSetting(client, { service: 'orders', name: 'rules', value, ...more }, kitEnvironment(cluster));
const set = (...args: Parameters<typeof change>): Promise<SettingChanged> => cluster.run(change(...args));
const storedKeys = async (): Promise<string[]> =>
  (await cluster.run(client.keys({ prefix: 'kit/s/orders/s/' }))).entries.map(({ key }) => key);

test('a running instance applies the rules that JSON Schema cannot express', async () => {
  const { setting } = await start(RANGE, { min: 0, max: 1 });
  await expect(set({ min: 2, max: 1 })).rejects.toThrow(/^orders \(version 1\) refuses the value: .*min exceeds max/u);
  expect(await storedKeys()).toEqual([]);
  expect(await set({ min: 2, max: 3 })).toMatchObject({ acceptedBy: 1, warnings: [] });
  await cluster.advance(50);
  expect([setting.value, await storedKeys()]).toEqual([{ min: 2, max: 3 }, ['kit/s/orders/s/rules']]);
});

test('a running instance accepts a value that its JSON Schema would refuse', async () => {
  await start(z.coerce.number(), 1);
  expect(await set('7')).toMatchObject({ acceptedBy: 1 });
});

test('for a stopped service the JSON Schema decides, with a warning', async () => {
  const { service } = await start(z.object({ since: z.coerce.date(), express: percent() }), { since: 0, express: 0 });
  await cluster.run(service.close());
  await expect(set({ since: 0, express: 101 })).rejects.toThrow('express: must be <= 100');
  expect(await set({ since: '2024-01-01', express: 5 })).toMatchObject({
    acceptedBy: 0,
    warnings: [expect.stringContaining('only the JSON Schema was checked')],
  });
});

test('a schema without JSON form is checked by instances only', async () => {
  const validate = (value: unknown) => (value === 1 ? { value } : { issues: [{ message: 'must be 1' }] });
  const { service } = await start({ '~standard': { version: 1, vendor: 'own', validate } }, 1);
  await expect(set(2)).rejects.toThrow('must be 1');
  await cluster.run(service.close());
  expect((await set(2)).warnings).toEqual([expect.stringContaining('the value is unchecked')]);
});

test('a value must suit both versions of a deploy, and other services that read it', async () => {
  const old = await start(z.number().max(20), 19);
  await start(z.number().max(50), 21, { version: '2' });
  await start(z.int(), 19, { name: 'billing' });
  await expect(set(30)).rejects.toThrow(/^orders \(version 1\) refuses[^.]+\. Nothing was stored$/u);
  await expect(set(1.5)).rejects.toThrow(/^billing /u);
  await cluster.run(old.service.close());
  expect(await set(30)).toMatchObject({ acceptedBy: 2, warnings: [] });
});

test('the list names the instance that uses an outdated value, until the value suits it', async () => {
  await start(z.number().max(20), 19);
  await start(z.number().max(50), 21, { version: '2' });
  await set(7);
  await set(30, { isForced: true });
  await cluster.advance(200);
  const [listed] = await cluster.run(listSettings(client, 'orders'));
  expect(listed).toMatchObject({ name: 'rules', source: 'stored', value: 30, readers: ['orders'] });
  expect(listed!.defaults).toEqual(expect.arrayContaining([19, 21]));
  expect(listed!.outdated).toMatchObject([{ version: '1', value: 7, reason: expect.stringContaining('20') }]);
  await set(8);
  await cluster.advance(200);
  expect(await cluster.run(listSettings(client, 'orders'))).toMatchObject([{ outdated: [] }]);
});

test('a paused instance is checked by its JSON Schema, and answers again with its new lease', async () => {
  const { process } = await start(RANGE, { min: 0, max: 1 });
  process.pause();
  expect((await set({ min: 1, max: 2 })).warnings).toEqual([expect.stringContaining('does not answer')]);
  await cluster.advance(10_000);
  process.resume();
  await cluster.advance(10_000);
  await expect(set({ min: 2, max: 1 })).rejects.toThrow('min exceeds max');
});

test('a setting that is declared after the start is known, and other names are not', async () => {
  const { service } = await start(z.number(), 1);
  service.httpClient('bank', { url: 'https://bank.example' });
  await cluster.advance(200);
  await expect(set(1, { name: 'rule' })).rejects.toThrow('there is no setting "rule"; known: "breaker.bank", "rules"');
  expect(await set('open', { name: 'breaker.bank' })).toMatchObject({ acceptedBy: 1 });
});

test('a service of an earlier release needs force', async () => {
  await expect(set(1)).rejects.toThrow('--force');
  await set(1, { isForced: true });
  expect(await cluster.run(listSettings(client, 'orders'))).toMatchObject([{ name: 'rules', value: 1, readers: [] }]);
});

test('of two changes at the same time, neither gets the answer for the other', async () => {
  await start(RANGE, { min: 0, max: 1 });
  const [, invalid] = await cluster.run(Promise.allSettled([change({ min: 1, max: 2 }), change({ min: 2, max: 1 })]));
  expect(invalid.status).toBe('rejected');
});
