/**
 * Writes a final backup with a released version, for released-backup.process.test.ts:
 *
 *     node test/compatibility/record-backup.ts COMMIT
 *
 * fixtures/backups/COMMIT.tar.gz contains the backup location of a cluster that has resumed once,
 * and is scaled to zero again. fixtures/backups/COMMIT.json describes that cluster.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

import type { Client } from '../../src/client/index.ts';
import type * as index from '../../src/index.ts';
import type * as kit from '../../src/kit/index.ts';
import { until } from '../../src/lab/until.ts';
import { freePorts } from '../support/processes/ports.ts';
import { releasedVersion } from '../support/processes/released-version.ts';
import { countVisit, instanceOptions, openStore } from './backup-contents.ts';
import { BEFORE_BOX_OFFICE, fillBoxOffice } from './exact-contents.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/backups');

const [commit = ''] = process.argv.slice(2);
const released = releasedVersion(commit);
const load = async (file: string): Promise<unknown> => await import(pathToFileURL(path.join(released.root, file)).href);
const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-record-'));
try {
  const { startNode } = (await load('src/index.ts')) as typeof index;
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  const { join: _join, ...options } = instanceOptions(home, 'first', listen);
  const backup = { to: path.join(home, 'backups') };
  const first = await startNode({ ...options, backup, name: 'first', initialCluster: { first: listen } });
  const { token } = await first.locks.acquire('payouts', { ttlMs: 3_600_000 });
  await first.close();

  const node = await startNode(instanceOptions(home, 'second', listen));
  const cluster = node.client();
  await countVisit(cluster);
  const version = (await load('src/kit/index.ts')) as typeof kit;
  await fillStore(version, cluster);
  if (!BEFORE_BOX_OFFICE.has(commit)) await fillBoxOffice(version, { cluster });
  const { featureLevel } = node.cluster();
  await cluster.close();
  await node.close();
  const recorded = { recordedMs: Date.now(), lineId: first.clusterId, token, featureLevel };
  mkdirSync(FIXTURES, { recursive: true });
  execFileSync('tar', ['-czf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', home, 'backups']);
  writeFileSync(path.join(FIXTURES, `${commit}.json`), `${JSON.stringify(recorded, null, 2)}\n`);
} finally {
  rmSync(home, { recursive: true, force: true });
  released.remove();
}

async function fillStore(version: typeof kit, cluster: Client): Promise<void> {
  const before = openStore(version, cluster, { isEdited: false });
  await before.store.start();
  await before.place();
  await until(() => before.executed.includes('ready'), { what: 'the order is ready' });
  await before.store.close();

  const { store, order, payment, executed } = openStore(version, cluster, { isBankDown: true });
  await store.start();
  // The message makes the owner replay the run, and so execute the added step.
  await store.transact((tx) => tx.send(order, 'order-1', 'viewed', null));
  await until(() => executed.includes('added'), { what: 'the added step is executed' });
  for (const id of ['keyed', 'keyless']) {
    await store.startRun(payment, id, id === 'keyed');
    await until(async () => (await store.run(payment, id))?.state === 'stuck', { what: `${id} is stuck` });
  }
  await store.close();
}
