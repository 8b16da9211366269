/**
 * Writes cells, records of runs, and etcd's leases and users with a released version, for
 * released-cells-data.process.test.ts:
 *
 *     node test/compatibility/record-cells-data.ts COMMIT
 *
 * fixtures/cells/COMMIT.tar.gz contains the directories of the nodes as a power failure leaves
 * them. fixtures/cells/COMMIT.json has the runs, as that version describes them.
 */
import { execFile, execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

import type * as client from '../../src/client/index.ts';
import type * as index from '../../src/index.ts';
import type * as kit from '../../src/kit/index.ts';
import { until } from '../../src/lab/until.ts';
import { releasedVersion } from '../support/processes/released-version.ts';
import { ALICE, BEFORE_MOVES, CUSTOMERS, LEASE, LEASED_KEY, OPEN_RUNS, ROOT_USER } from './cells-contents.ts';
import { etcdCaller, openOrders, openReturns, startClusters } from './cells-contents.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/cells');
const LOCK_FILES = new Set(['LOCK', 'kvorum.pid']);

const [commit = ''] = process.argv.slice(2);
const released = releasedVersion(commit);
const load = async (file: string): Promise<unknown> => await import(pathToFileURL(path.join(released.root, file)).href);
const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-record-'));
try {
  const running = path.join(home, 'running');
  const clusters = await startClusters((await load('src/index.ts')) as typeof index, running);
  await fillEtcd(clusters.etcdUrl);
  const command = (...args: readonly string[]) => promisify(execFile)(process.execPath, [released.entry, ...args]);
  const version = (await load('src/kit/index.ts')) as typeof kit;
  const hasMoves = !BEFORE_MOVES.has(commit);
  // Fencing tokens begin at the clock, and a move needs higher ones in the new set.
  if (hasMoves) await fillReturns(openReturns(version, clusters.formerUrl));
  await command('cells', 'init', ...clusters.cellUrls);
  if (hasMoves) {
    const sets = ['--from', clusters.formerUrl, '--to', clusters.cellUrls.join(';')];
    await command('cells', 'move', ...sets, '--database', 'returns=none');
  }
  const { connectCells } = (await load('src/client/index.ts')) as typeof client;
  const cells = await connectCells(clusters.cellUrls.map((url) => [url]));
  for (const name of CUSTOMERS) await cells.of(name).put(`carts/${name}`, name);
  const shop = openOrders(version, cells);
  await fillRuns(shop);
  const recorded = { runs: await shop.describeRuns(), recordedMs: Date.now() };

  // Opening and closing the lock file here would release the node's lock on it.
  const killed = path.join(home, 'killed');
  cpSync(running, killed, { recursive: true, filter: (file) => !LOCK_FILES.has(path.basename(file)) });
  await shop.orders.close();
  await cells.close();
  await clusters.close();
  mkdirSync(FIXTURES, { recursive: true });
  execFileSync('tar', ['-czf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', killed, '.']);
  writeFileSync(path.join(FIXTURES, `${commit}.json`), `${JSON.stringify(recorded, null, 2)}\n`);
} finally {
  rmSync(home, { recursive: true, force: true });
  released.remove();
}

async function fillEtcd(url: string): Promise<void> {
  const call = await etcdCaller(url);
  for (const user of [ROOT_USER, ALICE]) await call('auth/user/add', user);
  for (const name of ['root', 'shop']) await call('auth/role/add', { name });
  const perm = { permType: 'READWRITE', key: btoa('shop/'), range_end: btoa('shop0') };
  await call('auth/role/grant', { name: 'shop', perm });
  await call('auth/user/grant', { user: ALICE.name, role: 'shop' });
  await call('auth/user/grant', { user: ROOT_USER.name, role: 'root' });
  await call('auth/enable');

  const alice = await etcdCaller(url, ALICE);
  await alice('lease/grant', LEASE);
  const put = { request_put: { key: LEASED_KEY, value: btoa('leased'), lease: LEASE.ID } };
  await alice('kv/txn', { success: [{ request_txn: { success: [put] } }] });
}

async function fillReturns({ returns, refund }: ReturnType<typeof openReturns>): Promise<void> {
  await returns.start();
  await returns.startRun(refund, 'moved', 42);
  await until(async () => (await returns.run(refund, 'moved'))?.state === 'waiting', { what: 'the refund waits' });
  await returns.close();
}

async function fillRuns({ orders, checkout }: ReturnType<typeof openOrders>): Promise<void> {
  const reach = (id: string, state: kit.RunDescription['state']): Promise<boolean> =>
    until(async () => (await orders.run(checkout, id))?.state === state, { what: `${id} is ${state}` });
  await orders.start({ version: 'released' });
  for (const id of [...OPEN_RUNS, 'finished', 'cancelled']) {
    await orders.startRun(checkout, id, { id });
    await reach(id, 'waiting');
  }
  for (const id of ['failed', 'restarted']) {
    await orders.startRun(checkout, id, { id, isDeclined: true });
    await reach(id, 'failed');
  }
  await orders.cancel(checkout, 'cancelled', { reason: 'asked for' });
  await reach('cancelled', 'cancelled');
  await orders.restart(checkout, 'restarted', { input: { id: 'restarted' } });
  for (const id of ['finished', 'restarted']) {
    await orders.send(checkout, id, 'packed', {});
    await reach(id, 'finished');
  }
}
