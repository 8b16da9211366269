/** Services continue from the state that a released version of the kit has stored. */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import * as kit from '../../src/kit/index.ts';
import { KIT_RELEASES } from '../support/processes/released-version.ts';
import { IS_THOROUGH } from '../support/seed.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { BEFORE_BOX_OFFICE, openBoxOffice } from './exact-contents.ts';
import { expectBoxOfficeContinues } from './expect-box-office.ts';
import { BEFORE_BANK, BEFORE_PAYROLL, OPEN_WAGES, openBank, openPayroll, openShop } from './kit-contents.ts';
import { BEFORE_TILLS, OPEN_REQUESTS, openTill, TILLS, type BankKeys, type Till } from './till-contents.ts';
import { fakeWallClock } from '../support/fake-timers.ts';

const FIXTURES = path.join(import.meta.dirname, 'fixtures/kit');
const RECORDED = KIT_RELEASES.filter((commit) => existsSync(path.join(FIXTURES, `${commit}.tar.gz`)));

/** Returns the oldest and the last release after `earlier`, or all of them in a thorough run. */
function releasesExcept(earlier: ReadonlySet<string> = new Set()): string[] {
  const commits = RECORDED.filter((commit) => !earlier.has(commit));
  return IS_THOROUGH ? commits : [...new Set([commits[0]!, commits.at(-1)!])];
}

/** `folder`: that of the node's data. Any other than `node` gives an empty cluster. */
async function startRecorded(commit: string, folder = 'node') {
  const home = testDirectory();
  execFileSync('tar', ['-xzf', path.join(FIXTURES, `${commit}.tar.gz`), '-C', home]);
  const { recordedMs, tills } = JSON.parse(readFileSync(path.join(FIXTURES, `${commit}.json`), 'utf8')) as {
    recordedMs: number;
    tills?: Record<Till, BankKeys>;
  };
  // Waits, results and rows of the outbox expire by the wall clock.
  onTestFinished(fakeWallClock({ now: recordedMs, shouldAdvanceTime: true }));

  const node = await startNode({ dataDir: path.join(home, folder) });
  onTestFinished(async () => await node.close());
  const cluster = node.client();
  onTestFinished(async () => await cluster.close());
  return { cluster, home, recordedMs, tills };
}

function officeDatabase(home: string): ReturnType<typeof kit.sqlite> {
  const database = new DatabaseSync(path.join(home, 'office.db'));
  onTestFinished(() => database.close());
  return kit.sqlite(database);
}

test.each(releasesExcept())(
  'runs, messages, events, results and settings of version %s continue with this version',
  async (commit) => {
    const { cluster, home } = await startRecorded(commit);
    const shop = openShop(kit, cluster, home);
    onTestFinished(async () => await shop.close());
    const { orders, accounting, checkout } = shop;
    await Promise.all([orders.start(), accounting.start()]);
    const resultOf = async (id: string): Promise<string> => await orders.execute(checkout, id, { id });

    expect(shop.rules.value).toEqual({ vat: 21 });
    expect(await shop.sell('booked', 'second answer')).toBe('first answer');
    expect(await resultOf('finished')).toBe('receipt 3, parcel 1');
    await orders.send(checkout, 'waits', 'packed', { parcel: 7 });
    expect(await resultOf('waits')).toBe('receipt 1, parcel 7');
    await orders.send(checkout, 'fails', 'packed', { parcel: null });
    await expect(resultOf('fails')).rejects.toThrow('sold out');
    expect(await resultOf('not started')).toBe('receipt 2, parcel 2');
    expect(shop.executed).toEqual(['refund fails', 'charge not started']);
    await expect.poll(() => shop.booked()).toEqual(['booked', 'in the outbox', 'in the topic']);
  },
  60_000,
);

test.each(releasesExcept(BEFORE_PAYROLL))(
  "parents, children and a producer's outbox of version %s continue with this version",
  async (commit) => {
    const { cluster, home } = await startRecorded(commit);
    const { payroll, wage, month, paid, close } = openPayroll(kit, cluster, home);
    onTestFinished(close);
    await payroll.start();

    for (const id of OPEN_WAGES.slice(1)) await payroll.send(wage, id, 'booked', {});
    expect(await payroll.execute(month, 'may', undefined)).toBe('5,6000,5,6000;6000');
    await expect.poll(async () => (await payroll.run(wage, 'late'))?.state).toBe('finished');
    expect(paid).toEqual(['late']);
  },
  60_000,
);

test.each(releasesExcept(BEFORE_BANK))(
  'sleeps without names, the time of a run and the queue of a key of version %s continue with this version',
  async (commit) => {
    const { cluster, home, recordedMs } = await startRecorded(commit);
    const { bank, payout, executed, close } = openBank(kit, cluster, home);
    onTestFinished(close);
    await bank.start();

    await bank.send(payout, 'first', 'approved', {});
    expect(await bank.execute(payout, 'first', true)).toBeLessThan(recordedMs);
    await expect.poll(() => executed, { timeout: 30_000 }).toContain('second pay');
    expect(executed[0]).toBe('first pay');
    expect(executed.toSorted()).toEqual(['first pay', 'second part 0', 'second part 1', 'second pay']);
  },
  60_000,
);

test.each(releasesExcept(BEFORE_BOX_OFFICE))(
  'additions, requests of `once`, exact runs and their queue of version %s continue with this version',
  async (commit) => {
    const { cluster, home } = await startRecorded(commit);
    await expectBoxOfficeContinues({ cluster, db: officeDatabase(home) });
  },
  60_000,
);

test.each(releasesExcept(BEFORE_BOX_OFFICE))(
  'an open run of version %s is held if the cluster lacks the write that its journal records',
  async (commit) => {
    const { cluster, home } = await startRecorded(commit, 'empty');
    const { office, sale, executed } = openBoxOffice(kit, { cluster, db: officeDatabase(home) });
    onTestFinished(async () => await office.close());
    await office.start();

    await expect
      .poll(async () => (await office.run(sale, 'first'))?.reason, { timeout: 30_000 })
      .toContain('a restore may have taken back the transactions of the step "charge"');
    expect(executed).toEqual([]);
  },
  60_000,
);

test.each(releasesExcept(BEFORE_TILLS).flatMap((commit) => TILLS.map((name) => [commit, name] as const)))(
  'open charges and refunds of version %s are repeated with their former keys (%s service)',
  async (commit, name) => {
    const { cluster, home, tills } = await startRecorded(commit);
    const { till, purchase, keys, attempts, close } = openTill(kit, cluster, home, name);
    onTestFinished(close);
    await till.start();

    expect(await till.execute(purchase, 'in flight', undefined)).toBe('paid');
    expect(await till.execute(purchase, 'lost response', undefined)).toBe('paid');
    await expect(till.execute(purchase, 'lost refund', undefined)).rejects.toThrow('sold out');
    const repeated = Object.entries(OPEN_REQUESTS).map(([id, request]) => `${id}: ${request}`);
    expect(attempts.toSorted()).toEqual(repeated.toSorted());
    expect(keys).toStrictEqual(Object.fromEntries(repeated.map((request) => [request, tills![name][request]])));
  },
  60_000,
);
