/**
 * Writes the state of services with a released version of the kit, for
 * released-kit-data.process.test.ts:
 *
 *     node test/compatibility/record-kit-data.ts COMMIT
 *
 * fixtures/kit/COMMIT.tar.gz contains the node's directory and the databases as a power failure
 * leaves them. fixtures/kit/COMMIT.json has the time of the recording, and the idempotency keys
 * that the tills have sent.
 */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { pathToFileURL } from 'node:url';

import type { Client } from '../../src/client/index.ts';
import type * as index from '../../src/index.ts';
import type * as kit from '../../src/kit/index.ts';
import { until } from '../../src/lab/until.ts';
import { releasedVersion } from '../support/processes/released-version.ts';
import { BEFORE_BOX_OFFICE, fillBoxOffice } from './exact-contents.ts';
import { BEFORE_BANK, BEFORE_PAYROLL, OPEN_WAGES, openBank, openPayroll, openShop } from './kit-contents.ts';
import { BEFORE_TILLS, OPEN_REQUESTS, openTill, TILLS, type Till } from './till-contents.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/kit');
const LOCK_FILES = new Set(['LOCK', 'kvorum.pid']);

const [commit = ''] = process.argv.slice(2);
const released = releasedVersion(commit);
const load = async (file: string): Promise<unknown> => await import(pathToFileURL(path.join(released.root, file)).href);
const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-record-'));
try {
  const { startNode } = (await load('src/index.ts')) as typeof index;
  const running = path.join(home, 'running');
  const node = await startNode({ dataDir: path.join(running, 'node') });
  const cluster = node.client();
  await cluster.put('kit/s/orders/s/rules', '{"vat":21}');
  const version = (await load('src/kit/index.ts')) as typeof kit;
  if (!BEFORE_PAYROLL.has(commit)) await fillPayroll(version, cluster, running);
  if (!BEFORE_BANK.has(commit)) await fillBank(version, cluster, running);
  if (!BEFORE_BOX_OFFICE.has(commit)) {
    using database = new DatabaseSync(path.join(running, 'office.db'));
    await fillBoxOffice(version, { cluster, db: version.sqlite(database) });
  }
  const shop = openShop(version, cluster, running);
  const { orders, accounting, checkout, executed } = shop;
  await Promise.all([orders.start(), accounting.start()]);

  await shop.sell('booked', 'first answer');
  await until(() => shop.booked().length === 1, { what: 'the sale is booked' });
  await accounting.close();
  await shop.sell('in the topic', 'first answer');
  for (const [position, id] of ['waits', 'fails', 'finished'].entries()) {
    await orders.startRun(checkout, id, { id });
    await until(() => executed.length > position, { what: `${id} is charged` });
  }
  await orders.send(checkout, 'finished', 'packed', { parcel: 1 });
  await orders.execute(checkout, 'finished', { id: 'finished' });
  await orders.send(checkout, 'not started', 'packed', { parcel: 2 });
  const tills = await Promise.all(
    (BEFORE_TILLS.has(commit) ? [] : TILLS).map((name) => fillTill(version, cluster, running, name)),
  );
  await shop.sell('in the outbox', 'first answer');

  // Opening and closing the lock file here would release the node's lock on it.
  const killed = path.join(home, 'killed');
  cpSync(running, killed, { recursive: true, filter: (file) => !LOCK_FILES.has(path.basename(file)) });
  const recorded = { recordedMs: Date.now(), tills: Object.fromEntries(tills.map(({ name, keys }) => [name, keys])) };
  for (const till of tills) await till.close();
  await shop.close();
  await cluster.close();
  await node.close();
  mkdirSync(FIXTURES, { recursive: true });
  execFileSync('tar', ['-czf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', killed, '.']);
  writeFileSync(path.join(FIXTURES, `${commit}.json`), `${JSON.stringify(recorded, null, 2)}\n`);
} finally {
  rmSync(home, { recursive: true, force: true });
  released.remove();
}

async function fillPayroll(version: typeof kit, cluster: Client, directory: string): Promise<void> {
  const worker = openPayroll(version, cluster, directory);
  const { payroll, wage, month } = worker;
  const reach = (id: string, state: kit.RunDescription['state']): Promise<boolean> =>
    until(async () => (await payroll.run(wage, id))?.state === state, { what: `${id} is ${state}` });
  await payroll.start();
  await payroll.startRun(month, 'may', undefined);
  for (const id of OPEN_WAGES) await reach(id, 'waiting');
  for (const id of ['may/0', 'may/2']) await reach(id, 'finished');
  await worker.close();

  // Without a worker, the start and the message of the producer stay in the outbox.
  const database = new DatabaseSync(path.join(directory, 'payroll.db'));
  const producer = version.service('payroll', { cluster, db: version.sqlite(database) });
  await producer.start({ producer: true });
  await producer.tx((tx) => {
    tx.start(wage, 'late', false);
    tx.send(wage, OPEN_WAGES[0]!, 'booked', {});
  });
  await producer.close();
  database.close();
}

/** Leaves the till running, so that the copy of the data has a step in flight. */
async function fillTill(version: typeof kit, cluster: Client, directory: string, name: Till) {
  const { till, purchase, keys, attempts, close } = openTill(version, cluster, directory, name, { isBankDown: true });
  await till.start();
  for (const [id, request] of Object.entries(OPEN_REQUESTS)) {
    await till.startRun(purchase, id, undefined);
    const needed = id === 'in flight' ? 1 : 2;
    await until(() => attempts.filter((each) => each === `${id}: ${request}`).length >= needed, {
      what: `${id} has sent its ${request} ${needed} times`,
    });
  }
  return { name, keys, close };
}

async function fillBank(version: typeof kit, cluster: Client, directory: string): Promise<void> {
  const { bank, payout, payouts, executed, close } = openBank(version, cluster, directory);
  await bank.start();
  await payouts.add(bank, 'seller', 'first', true);
  await payouts.add(bank, 'seller', 'second', false);
  await until(async () => executed.length === 2 && (await bank.run(payout, 'first'))?.state === 'waiting', {
    what: 'the first payout waits for its approval',
  });
  await close();
}
