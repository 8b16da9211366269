/** An instance resumes from the final backup of a released version, and its services continue. */
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import * as kit from '../../src/kit/index.ts';
import { repairRun, selectOpenRuns } from '../../src/kit/tools.ts';
import { fakeWallClock } from '../support/fake-timers.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { countVisit, instanceOptions, openStore } from './backup-contents.ts';
import { BEFORE_BOX_OFFICE } from './exact-contents.ts';
import { expectBoxOfficeContinues } from './expect-box-office.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/backups');
const COMMITS = globSync('*.tar.gz', { cwd: FIXTURES }).map((file) => file.replace('.tar.gz', ''));

async function resume(commit: string) {
  const home = testDirectory();
  execFileSync('tar', ['-xzf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', home]);
  const { recordedMs, ...recorded } = JSON.parse(readFileSync(path.join(FIXTURES, `${commit}.json`), 'utf8')) as {
    recordedMs: number;
    lineId: string;
    token: number;
    featureLevel: number;
  };
  // Idempotency keys of steps expire by the wall clock.
  onTestFinished(fakeWallClock({ now: recordedMs, shouldAdvanceTime: true }));
  const node = await startNode(instanceOptions(home, 'disk', `127.0.0.1:${(await freePorts(1))[0]}`));
  onTestFinished(async () => await node.close());
  const cluster = node.client();
  onTestFinished(async () => await cluster.close());
  return { node, cluster, ...recorded };
}

test.each(COMMITS)(
  'locks, records of `once` and runs in a final backup of version %s continue with this version',
  async (commit) => {
    const { node, cluster, lineId, token, featureLevel } = await resume(commit);
    expect(node.cluster()).toMatchObject({ lineId, featureLevel });
    expect((await cluster.locks.get('payouts')).holders).toMatchObject([{ token }]);
    expect(await countVisit(cluster)).toBe(1);

    const { store, order, payment, executed, place } = openStore(kit, cluster);
    onTestFinished(async () => await store.close());
    await store.start();
    expect(await place()).toBe(1);
    await store.transact((tx) => tx.send(order, 'order-1', 'paid', 'card'));
    expect(await store.execute(order, 'order-1', undefined)).toBe('fast quote, card');
    // With `attempts: 1`, only an operator repeats the step.
    await expect
      .poll(async () => (await store.run(payment, 'keyed'))?.stop, { timeout: 30_000 })
      .toMatchObject({ obstacle: 'atMostOnce' });
    await store.retry(payment, 'keyed');
    expect(await store.execute(payment, 'keyed', true)).toBe(true);
    expect(await store.run(payment, 'keyless')).toMatchObject({ state: 'stuck' });
    expect(executed).toEqual(['charge keyed']);
  },
  60_000,
);

test.each(COMMITS)(
  'a run that version %s has left stuck without a key is selected, and a retry before the deploy continues it',
  async (commit) => {
    const { cluster } = await resume(commit);
    const filter = { flow: 'payment', isFailed: false, keylessStep: 'charge' };
    expect(await selectOpenRuns(cluster, 'store', filter)).toMatchObject([{ id: 'keyless' }]);
    const run = { service: 'store', flow: 'payment', id: 'keyless' };
    await repairRun(cluster, run, { action: 'retry' }, { author: 'clerk', waitMs: 0 });

    const { store, payment } = openStore(kit, cluster);
    onTestFinished(async () => await store.close());
    await store.start();
    await expect.poll(async () => (await store.run(payment, 'keyless'))?.state, { timeout: 30_000 }).toBe('finished');
  },
  60_000,
);

test.each(COMMITS.filter((commit) => !BEFORE_BOX_OFFICE.has(commit)))(
  'additions, requests of `once`, exact runs and their queue in a final backup of version %s continue',
  async (commit) => {
    const { cluster } = await resume(commit);
    await expectBoxOfficeContinues({ cluster });
  },
  60_000,
);
