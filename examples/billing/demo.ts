/**
 * The demo starts three nodes, three workers and the mocks, and pays the sellers of one night. It
 * kills a worker on the way. Argument: the number of sellers.
 */
import assert from 'node:assert/strict';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { service } from '../../src/kit/index.ts';
import { faultLab } from '../../src/lab/index.ts';
import { nightly, payout, subscription } from './billing.ts';
import { openDatabase } from './database.ts';
import { listen } from './listen.ts';
import { Bank, Office } from './mocks.ts';

const sellers = Number(process.argv[2] ?? 2000);
if (!Number.isInteger(sellers) || sellers < 10 || sellers > 5000) throw new Error('choose 10 to 5000 sellers');

const bank = new Bank({ now: () => performance.now(), sleep });
bank.refused.add('seller-7').add('bob');
const office = new Office(sellers);
const [bankServer, officeServer] = await Promise.all([listen(bank.handle), listen(office.handle)]);

console.log('Starting three nodes and three workers');
const lab = await faultLab();
const env = {
  BANK_URL: bankServer.url,
  OFFICE_URL: officeServer.url,
  DATABASE_URL: path.join(lab.directory, 'billing.db'),
};
const worker = path.join(import.meta.dirname, `worker${path.extname(import.meta.filename)}`);
const workers = await lab.service([process.execPath, worker], { instances: 3, env, ready: false, backends: false });

// This process has the role of your web process: it starts and finds runs, and executes none.
const billing = service('billing', { cluster: lab.endpoints, db: await openDatabase(env.DATABASE_URL) });
await billing.start({ producer: true });

const today = Temporal.Now.plainDateISO('UTC').toString();
for (const customer of ['ann', 'bob']) {
  await billing.startRun(subscription, customer, { customer, cents: 900, since: today });
}

// The schedule would start such a run at 3:00. The demo pays a night that is long past.
const night = '2020-01-01';
await billing.startRun(nightly, night, `${night}T03:00:00.000Z`);
let run = await billing.run(nightly, night);
for (; run?.endedAt === null; run = await billing.run(nightly, night)) {
  const ended = run.steps.find(({ name }) => name === 'pay')?.children?.ended ?? 0;
  console.log(`${ended} of ${sellers} payouts have ended`);
  if (ended > sellers / 3 && workers.instances[0]!.alive) console.log((await lab.kill(workers.instances[0]!)).what);
  await sleep(2000);
}
console.log('The night has ended:', run?.result);

for (const tags of [{ customer: 'ann' }, { customer: 'bob' }, { seller: 'seller-7' }]) {
  const { runs } = await billing.runs({ tags });
  for (const { flow, id, state, progress } of runs) console.log(tags, `${flow} ${id} is ${state}`, progress ?? '');
}
while (office.alerts.size === 0) await sleep(100);
for (const { flow, id, reason } of office.alerts.values()) console.log(`Alert for ${flow} ${id}: ${reason}`);

console.log('seller-7 has a new account, so the payout is restarted');
bank.refused.delete('seller-7');
await billing.restart(payout, `${night}/seller-7`);
while ((await billing.run(payout, `${night}/seller-7`))?.state !== 'finished') await sleep(100);

await billing.close();
await lab.close();
bankServer.close();
officeServer.close();

const paid = bank.transfers.filter((each) => each.night === night).map(({ seller }) => seller);
const urgent = office.earnings.filter(({ isUrgent }) => isUrgent).map(({ seller }) => paid.indexOf(seller) + 1);
if (urgent.length > 0) console.log(`${urgent.length} urgent payouts were among the first ${Math.max(...urgent)}`);
console.log(`The bank saw up to ${bank.mostOpenTransfers} transfers at once, and ${bank.highestRate} in a second`);
assert.deepEqual([paid.length, new Set(paid).size], [sellers, sellers]);
console.log('Each seller was paid once');
