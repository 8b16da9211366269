/** The web process and the worker on a simulated cluster, with PostgreSQL by PGlite. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { PGlite } from '@electric-sql/pglite';
import type { ServiceOptions } from 'kvorum/kit';
import { crashEverywhere, simCluster } from 'kvorum/testing';
import type { SimCluster, SimProcessNetwork } from 'kvorum/testing';

import { startWorker } from '../checkout.ts';
import { startRequests } from '../requests.ts';
import { checkout } from '../shop.ts';
import type { Config } from '../shop.ts';
import { DECLINED, Provider, SECRETS } from './provider.ts';

const SCHEMA = readFileSync(new URL('../schema.sql', import.meta.url), 'utf8');
const pglite = await PGlite.create();
after(() => pglite.close());

async function openWorld(cluster: SimCluster) {
  await pglite.exec(`drop schema if exists public, kvorum cascade; create schema public; ${SCHEMA}`);
  const configOf = (kit: ServiceOptions, network: SimProcessNetwork): Config => ({
    kit,
    database: network.postgres(pglite),
    stripe: { url: 'https://provider.example', ...SECRETS },
    fetch: network.fetch,
  });
  const web = await cluster.startProcess((...args) => startRequests(configOf(...args)), { name: 'web' });
  await cluster.startProcess((...args) => startWorker(configOf(...args)), { name: 'worker' });
  const provider = new Provider((body, signature) => web.call((requests) => requests.webhook(body, signature)));
  cluster.serve('provider.example', provider.handle);

  /** Waits until the order and its run have these states. */
  async function reach(order: string, run: string): Promise<void> {
    const states = () =>
      web.run(async ({ find, shop }) => [(await find('42'))?.state, (await shop.run(checkout, '42'))?.state].join());
    for (let i = 0; i < 60 && (await states()) !== `${order},${run}`; i++) await cluster.advance('2s');
    assert.equal(await states(), `${order},${run}`);
  }

  return {
    web,
    provider,
    reach,
    place: (paymentMethod: string) => web.run(({ place }) => place({ id: '42', total: 900, paymentMethod }, 'click')),
    check: async () => {
      await cluster.run(provider.repeatWebhooks());
      await web.run(({ pool }) => provider.checkBooks(pool));
    },
  };
}

test('a cancelled order is charged and refunded once, wherever a process crashes', async (t) => {
  const points = await crashEverywhere(async (cluster) => {
    const { web, provider, place, reach, check } = await openWorld(cluster);
    await place('pm_card_visa');
    await reach('paid', 'waiting');
    await web.run(({ cancel }) => cancel('42'));
    await reach('cancelled', 'cancelled');
    assert.deepEqual([...provider.payments.values()], [{ order: '42', amount: 900, refunds: 1 }]);
    await check();
  });
  t.diagnostic(`${points} crash points`);
});

test('an order outlasts an outage of the provider of ten minutes', async (t) => {
  const cluster = await simCluster({ nodes: 1 });
  t.after(() => cluster.close());
  const { web, provider, place, reach, check } = await openWorld(cluster);
  provider.isDown = true;
  await place('pm_card_visa');
  await cluster.skip('10m');
  assert.ok(provider.refused > 10, 'the default number of attempts would have ended');
  provider.isDown = false;
  await reach('paid', 'waiting');
  await web.run(({ ship }) => ship('42'));
  await reach('shipped', 'finished');
  await check();
});

test('an order with a declined card is cancelled without a refund', async (t) => {
  const cluster = await simCluster({ nodes: 1 });
  t.after(() => cluster.close());
  const { place, reach, check } = await openWorld(cluster);
  await place(DECLINED);
  await reach('cancelled', 'failed');
  await check();
});
