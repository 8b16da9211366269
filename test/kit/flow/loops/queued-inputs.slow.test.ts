/** Tests where a queue of `oneAtATime` stores large inputs, and how a look-up finds them. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { readQueuedRun, repairAcceptedRun } from '../../../../src/kit/flow/loops/queued-runs.ts';
import { oneAtATime, service } from '../../../../src/kit/index.ts';
import type { Flow, Service } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import { kitEnvironment } from '../../sim.ts';

const importFile: Flow<string, void> = { name: 'import' };
const imports = oneAtATime('imports', importFile);

const inputOf = (id: string): string => `<${id}>`.padEnd(600, 'x');

const ADDS = {
  'a service': async (shop: Service, ids: readonly string[]) => {
    for (const id of ids) await imports.add(shop, 'ann', id, inputOf(id));
  },
  'a transaction': (shop: Service, ids: readonly string[]) =>
    shop.tx((tx) => ids.forEach((id) => imports.add(tx, 'ann', id, inputOf(id)))),
  'a transaction of keys': (shop: Service, ids: readonly string[]) =>
    shop.transact((tx) => ids.forEach((id) => imports.add(tx as never, 'ann', id, inputOf(id)))),
};
const WAYS = Object.keys(ADDS) as (keyof typeof ADDS)[];

async function openShop(via: keyof typeof ADDS) {
  const cluster = await simCluster({ seed: 5, nodes: 1 });
  onTestFinished(() => cluster.close());
  const begun: string[] = [];
  const app = await cluster.startProcess(
    async (options) => {
      const shop = service('shop', options);
      shop.flow(importFile, async (run, input) => {
        await run.step('begin', () => void begun.push(input));
        await run.waitFor('approved');
      });
      shop.flow(imports, imports.loop);
      await shop.start();
      return shop;
    },
    { db: cluster.database() },
  );
  await cluster.advance('5s');
  const add = async (...ids: string[]): Promise<void> => {
    await app.run((shop) => ADDS[via](shop, ids));
    await cluster.advance('2s');
  };
  return { cluster, app, add, begun };
}

test.for(WAYS)('a run that %s has queued stores its input once, and keeps it over a cancel', async (via) => {
  const { cluster, app, add, begun } = await openShop(via);
  await add('1', '2', '3');
  const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/', limit: 1000 }));
  expect(entries.filter(({ value }) => value.includes(inputOf('2')))).toHaveLength(1);
  expect(await app.run((shop) => shop.run(importFile, '2'))).toMatchObject({ state: 'waiting', input: inputOf('2') });
  await app.run((shop) => shop.cancel(importFile, '2'));
  await app.run((shop) => shop.restart(importFile, '2'));
  for (const id of ['1', '2']) {
    await app.run((shop) => shop.send(importFile, id, 'approved'));
    await cluster.advance('10s');
  }
  expect([begun, app.errors]).toEqual([['1', '2', '3'].map(inputOf), []]);
});

test.for(WAYS)('neither a look-up nor a cancel reads the whole queue that %s has filled', async (via) => {
  const { cluster, app, add } = await openShop(via);
  const ids = Array.from({ length: 300 }, (_, at) => String(at));
  // A transaction of keys with 60 runs has no room for most of its markers.
  for (let at = 0; at < ids.length; at += 60) await add(...ids.slice(at, at + 60));
  const client = cluster.client();
  const entries = client.entries.bind(client);
  let searched = 0;
  vi.spyOn(client, 'entries').mockImplementation(async function* (options) {
    for await (const entry of entries(options)) {
      searched++;
      yield entry;
    }
    return undefined;
  });
  for (const id of ids.filter((_, at) => at % 7 === 5)) {
    searched = 0;
    const run = await cluster.run(readQueuedRun(() => client, { service: 'shop', flow: importFile.name, id }));
    expect(run).toMatchObject({ state: 'waiting', input: inputOf(id) });
    expect(searched).toBeLessThanOrEqual(via === 'a transaction' ? 60 : 1);

    searched = 0;
    const settings = { author: 'ann', environment: kitEnvironment(cluster) };
    const queued = { service: 'shop', flow: importFile.name, id };
    await cluster.run(repairAcceptedRun(() => client, queued, { action: 'cancel' }, settings));
    expect(searched).toBeLessThanOrEqual(via === 'a transaction' ? 60 : 1);
    expect(await app.run((shop) => shop.run(importFile, id))).toMatchObject({ state: 'cancelled', input: inputOf(id) });
  }
});

test('a look-up finds an input that is not where the ids suggest', async () => {
  const { app, add } = await openShop('a service');
  await add('1');
  await app.run((shop) => shop.transact((tx) => tx.send(imports, 'ann', 'next', { id: '2', input: inputOf('2') })));
  const marker = { loop: { flow: imports.name, id: 'ann' }, hasLargeInput: true };
  await app.run((shop) => shop.transact((tx) => tx.send(importFile, '2', 'oneAtATime/queued', marker)));
  expect(await app.run((shop) => shop.run(importFile, '2'))).toMatchObject({ state: 'waiting', input: inputOf('2') });
});
