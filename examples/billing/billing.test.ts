/** The flows on a simulated cluster, in which months pass in seconds: `node --test`. */
import assert from 'node:assert/strict';
import { test, type TestContext } from 'node:test';

// Your project imports 'kvorum/testing'.
import { simCluster } from '../../src/testing/index.ts';
import { nightly, payout, startBilling, subscription } from './billing.ts';
import { Bank, Office } from './mocks.ts';

/** The clocks of a simulation begin on the evening of 14 November 2023. */
const NIGHT = '2023-11-15';

async function openWorld(t: TestContext, { sellers = 0, workers = 1 }) {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  t.after(() => cluster.close());
  const sleep = (ms: number) => new Promise<void>((resolve) => void cluster.time.schedule(ms, resolve));
  const [bank, office] = [new Bank({ now: () => cluster.now, sleep }), new Office(sellers)];
  cluster.serve('bank.example', bank.handle);
  cluster.serve('office.example', office.handle);
  const urls = { bank: 'https://bank.example', office: 'https://office.example' };
  const db = cluster.database();
  const start = () => cluster.startProcess((options) => startBilling(options, urls), { db });
  const worker = await start();
  for (let i = 1; i < workers; i++) await start();
  return { cluster, bank, office, worker };
}

await test('a subscription is charged each month, until it is cancelled or stays unpaid', async (t) => {
  const { cluster, bank, office, worker } = await openWorld(t, {});
  const find = async (customer: string) => {
    const { runs } = await worker.run((billing) => billing.runs({ tags: { customer } }));
    const charges = bank.charges.filter((charge) => charge.customer === customer).length;
    return runs.map(({ state, progress }) => ({ state, progress, charges }));
  };
  for (const customer of ['ann', 'bob', 'eve']) {
    await worker.run((billing) => billing.startRun(subscription, customer, { customer, cents: 900, since: NIGHT }));
  }
  await cluster.skip('20d');
  bank.refused.add('bob').add('eve');
  await cluster.skip('15d'); // declined on 15 and 18 December
  assert.deepEqual(await find('bob'), [{ state: 'waiting', progress: { phase: 'dunning', reminders: 2 }, charges: 1 }]);

  bank.refused.delete('bob');
  await worker.run((billing) => billing.send(subscription, 'ann', 'cancel'));
  await cluster.skip('28d'); // until 16 January
  assert.deepEqual(await find('ann'), [{ state: 'finished', progress: { phase: 'paid', months: 2 }, charges: 2 }]);
  assert.deepEqual(await find('bob'), [{ state: 'waiting', progress: { phase: 'paid', months: 3 }, charges: 3 }]);
  assert.deepEqual(await find('eve'), [{ state: 'failed', progress: { phase: 'dunning', reminders: 3 }, charges: 1 }]);
  assert.equal(office.reminders.size, 2 + 3);
  assert.partialDeepStrictEqual([...office.alerts.values()], [{ flow: 'subscription', id: 'eve', state: 'failed' }]);
});

await test('a night keeps to the limits of the bank, and pays urgent sellers first', async (t) => {
  const { cluster, bank, office } = await openWorld(t, { sellers: 300, workers: 3 });
  await cluster.skip('5h');
  assert.equal(bank.transfers.length, 300);
  assert.equal(bank.mostOpenTransfers, 20);
  assert.equal(bank.highestRate, 50);
  const first = new Set(bank.transfers.slice(0, 60).map(({ seller }) => seller));
  assert.ok(office.earnings.every(({ seller, isUrgent }) => !isUrgent || first.has(seller)));
});

await test('a failed payout has an alert and is restarted alone, and no night is paid twice', async (t) => {
  const { cluster, bank, office, worker } = await openWorld(t, { sellers: 3 });
  const paid = () => bank.transfers.map(({ seller }) => String(seller)).toSorted();
  bank.refused.add('seller-2');
  await cluster.skip('5h');
  assert.deepEqual(paid(), ['seller-1', 'seller-3']);
  assert.partialDeepStrictEqual([...office.alerts.values()], [{ flow: 'payout', id: `${NIGHT}/seller-2` }]);

  bank.refused.clear();
  const { runs } = await worker.run((billing) => billing.runs({ state: 'failed', tags: { night: NIGHT } }));
  for (const { id } of runs) await worker.run((billing) => billing.restart(payout, id));
  await cluster.advance('5s');
  assert.deepEqual(paid(), ['seller-1', 'seller-2', 'seller-3']);

  // At first the cluster knows the ids of the payouts, and after some days only the database.
  for (const id of ['by mistake', 'days later']) {
    const again = await worker.run((billing) => billing.execute(nightly, id, `${NIGHT}T03:00:00.000Z`));
    assert.deepEqual(again, { paid: 0, failed: 3 });
    assert.equal(bank.transfers.filter(({ night }) => night === NIGHT).length, 3);
    await cluster.skip('3d');
  }
});
