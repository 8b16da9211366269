/**
 * Shows that no restore of the cluster and no fault of the database makes a payment a second time:
 * `node test/suites/load/restore.ts [DRILL…]`. PostgreSQL, three nodes and two workers are real
 * processes. A worker writes each request to the provider into a file, and this process keeps the
 * ledger from that file.
 *
 * Subscriptions and a payroll go on after a snapshot, and decide by chance which bank pays. Then
 * one worker is killed. `DRILLS` has the other faults.
 */
import { execFile, spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import pg from 'pg';

import { connect } from '../../../src/client/index.ts';
import { postgres, service } from '../../../src/kit/index.ts';
import type { Flow, Run } from '../../../src/kit/index.ts';
import { until } from '../../../src/lab/until.ts';

const SUBSCRIPTION: Flow<number, void> = { name: 'subscription' };
const PAYROLL: Flow<null, void> = { name: 'payroll' };
const CUSTOMERS = Array.from({ length: 1000 }, (_, i) => `customer-${i}`);
const EMPLOYEES = Array.from({ length: 500 }, (_, i) => `june/${i}`);
const MONTHS = 3;
const PHASE_MS = 180_000;
const SLOW_COPIES = `create function slow() returns trigger language plpgsql as 'begin perform pg_sleep(1.2); return null; end';
  create trigger slow before insert on kvorum.kit_journals for each statement execute function slow()`;

interface Drill {
  /**
   * `crash`: PostgreSQL is killed during the first month, and again with the worker. `failover`:
   * after the first month, it goes back to the beginning of that month.
   */
  readonly database?: 'crash' | 'failover';
  /** All nodes are killed with the worker, and their disks are deleted. */
  readonly restores?: true;
  readonly keepRuns?: string;
  /** Each copy takes over a second from the snapshot to the restore. */
  readonly isSlow?: true;
}

const DRILLS: Readonly<Record<string, Drill>> = {
  restore: { restores: true },
  crash: { database: 'crash' },
  'crash-restore': { database: 'crash', restores: true },
  failover: { database: 'failover' },
  'failover-restore': { database: 'failover', restores: true },
  'slow-restore': { restores: true, isSlow: true },
  /** Runs only if it is named, and must fail. */
  'without-copies': { restores: true, keepRuns: '0s' },
};

async function work(cluster: string, connectionString: string, file: string, options: string): Promise<void> {
  const db = postgres(new pg.Pool({ connectionString }));
  const reported = new Set<string>();
  const onError = (error: unknown, { part }: { readonly part: string }): void => {
    const kind = String(error).replaceAll(/\d+/gu, '');
    if (!reported.has(kind)) console.log(`  a worker reports: ${part}: ${String(error)}`);
    reported.add(kind);
  };
  const billing = service('billing', { cluster: cluster.split(','), db, onError, ...(JSON.parse(options) as object) });
  const pay = async (run: Pick<Run, 'step'>, what: string): Promise<void> => {
    const bank = await run.step('choose', () => Math.floor(Math.random() * 1000));
    await run.step(`pay at ${bank}`, async ({ key }) => {
      const { values } = await billing.registry.getSingleMetric('kvorum_kit_uncopied_runs')!.get();
      if (values.some(({ value }) => value > 0)) appendFileSync(file, `uncopied:${what}\n`);
      appendFileSync(file, `${what} ${key}\n`);
    });
  };
  billing.flow(SUBSCRIPTION, async (run: Run<number>, month) => {
    await run.waitFor(`bill ${month}`);
    while ((await run.waitFor('change', { timeout: '1s' })) !== null);
    await pay(run, `month-${month}/${run.id}`);
    if (month < MONTHS) run.continueAsNew(month + 1);
  });
  const payout = billing.flow('payout', async (run, index: number) => {
    // A fifth of the wages waits until the cluster is restored.
    if (index % 5 === 0) await run.waitFor('approved');
    await pay(run, `wage/${run.id}`);
    if (index % 2 === 0) await run.waitFor('receipt');
  });
  billing.flow(PAYROLL, async (run) => {
    await run.waitFor('approved');
    const list = EMPLOYEES.map((id, input) => ({ id, input }));
    const outcomes = await run.children('pay', payout, list);
    const paid = outcomes.filter(({ status }) => status === 'fulfilled').length;
    await run.step('report', ({ key }) => appendFileSync(file, `report/${paid} ${key}\n`));
  });
  await billing.start();
  process.on('message', () => void billing.registry.metrics().then((text) => process.send!(text)));
  process.stdin.on('end', () => process.exit()).resume();
}

async function prove({ database, restores, isSlow, keepRuns = '30d' }: Drill): Promise<boolean> {
  const { Cluster, STABLE } = await import('../../support/processes/node-cluster.ts');
  const { PostgresServer } = await import('../../support/processes/postgres.ts');
  const { joinArguments } = await import('../../support/processes/node-process.ts');
  await using stack = new AsyncDisposableStack();
  const server = stack.adopt(await PostgresServer.start(), (each) => each.stop());
  const cluster = stack.adopt(await Cluster.create({ args: STABLE }), (each) => each.destroy());
  const urls = cluster.nodes.map(({ url }) => url);
  const [first, ...others] = cluster.nodes;
  const [file, snapshot] = [path.join(cluster.directory, 'ledger.txt'), path.join(cluster.directory, 'backup.kvorum')];
  const kvorum = async (...args: string[]): Promise<void> => {
    const env = { ...process.env, KVORUM_ENDPOINTS: urls.join(',') };
    console.log((await promisify(execFile)(process.execPath, [first!.entry, ...args], { env })).stdout.trim());
  };
  const startWorker = (): ChildProcess => {
    const args = [import.meta.filename, 'work', urls.join(','), server.url, file, JSON.stringify({ keepRuns })];
    const worker = spawn(process.execPath, args, { stdio: ['pipe', 'inherit', 'inherit', 'ipc'] });
    const exited = once(worker, 'exit');
    stack.defer(async () => {
      worker.kill('SIGKILL');
      await exited;
    });
    return worker;
  };
  /** The provider books a request once for each idempotency key. Returns what each has paid. */
  const booked = (kind: string): string[] =>
    [...new Set(readFileSync(file, 'utf8').split('\n'))].flatMap((line) =>
      line.startsWith(kind) ? line.split(' ')[0]! : [],
    );
  const reach = (kind: string, count: number): Promise<unknown> =>
    until(() => new Set(booked(kind)).size >= count, { what: `${count} of ${kind}`, pollMs: 100, timeoutMs: PHASE_MS });

  writeFileSync(file, '');
  await cluster.startAll();
  const workers = [startWorker(), startWorker()] as const;
  const pool = stack.adopt(new pg.Pool({ connectionString: server.url }), (each) => each.end());
  const billing = stack.use(service('billing', { cluster: urls, db: postgres(pool), onError: () => undefined }));
  await billing.start({ producer: true });
  const send = (name: string, ids: readonly string[], message: string): Promise<void> =>
    billing.tx((tx) => ids.forEach((id) => tx.send({ name }, id, message)));
  const startOfServer = (): Promise<string | null> =>
    pool.query<{ at: string }>('select extract(epoch from pg_postmaster_start_time())::text as at').then(
      ({ rows }) => rows[0]!.at,
      () => null,
    );
  /** Resolves when another server answers. */
  const replaceServer = async (fault: () => void): Promise<void> => {
    const before = await startOfServer();
    fault();
    const isReplaced = async (): Promise<boolean> => ![before, null].includes(await startOfServer());
    await until(isReplaced, { what: 'PostgreSQL answers again', pollMs: 200, timeoutMs: PHASE_MS });
  };
  const isCopied = async (): Promise<boolean> => {
    const checked = `select 1 from kvorum.kit_done where key = 'pulse:0' and result like $1 || ' %'`;
    if ((await pool.query(checked, [await startOfServer()])).rows.length === 0) return false;
    const metrics = workers.map((worker) => (worker.send('metrics'), once(worker, 'message')));
    return (await Promise.all(metrics)).every(([text]) => /^kvorum_kit_uncopied_runs\S* 0$/mu.test(String(text)));
  };
  const isResting = async (hasRuns: boolean): Promise<boolean> => {
    await using client = connect(urls);
    const keys = await client.count({ prefix: 'kit/s/billing/f/' });
    if (!hasRuns) return keys === 0;
    return keys > 2 * CUSTOMERS.length && (await client.count({ prefix: 'kit/s/billing/w/' })) === 0;
  };
  await billing.tx((tx) => {
    for (const id of CUSTOMERS) tx.start(SUBSCRIPTION, id, 1);
    tx.start(PAYROLL, 'june', null);
  });
  await until(() => isResting(true), { what: 'all runs wait', pollMs: 500, timeoutMs: PHASE_MS });
  await kvorum('snapshot', 'save', snapshot);
  if (isSlow) await pool.query(SLOW_COPIES);

  await send(PAYROLL.name, ['june'], 'approved');
  await send(SUBSCRIPTION.name, CUSTOMERS, 'bill 1');
  if (database === 'failover') await server.copyToReplica();
  await reach('month-1', CUSTOMERS.length / 4);
  if (database === 'crash') await replaceServer(() => server.kill());
  await reach('month-1', CUSTOMERS.length);
  await reach('wage', 0.8 * EMPLOYEES.length);
  if (database === 'failover') await replaceServer(() => server.failOver());
  // Until then, a restore would take commits that the database lacks too.
  if (database !== undefined) await until(isCopied, { what: 'the copies', pollMs: 500, timeoutMs: PHASE_MS });
  // These come after the timeout of the first month.
  await send(SUBSCRIPTION.name, CUSTOMERS, 'change');
  await send(SUBSCRIPTION.name, CUSTOMERS, 'bill 2');
  await reach('month-2', CUSTOMERS.length / 4);
  workers[0].kill('SIGKILL');
  if (restores) await cluster.killAll();
  if (database === 'crash') await replaceServer(() => server.kill());
  console.log(`the last fault comes after ${booked('month').length} charges and ${booked('wage').length} wages`);

  const peer = `127.0.0.1:${first!.peerPort}`;
  if (restores) {
    for (const { dataDir } of cluster.nodes) rmSync(dataDir, { recursive: true });
    await kvorum(
      'snapshot',
      'restore',
      snapshot,
      '--name',
      first!.name,
      '--data-dir',
      first!.dataDir,
      '--listen',
      peer,
    );
    first!.start();
    await first!.ready();
  }
  if (isSlow) await pool.query('drop trigger slow on kvorum.kit_journals');
  const failedAt = performance.now();
  startWorker();
  for (const node of restores ? others : []) {
    node.args = joinArguments(node.args, [peer], null);
    node.start();
    await node.ready();
  }
  await reach('month-2', CUSTOMERS.length);
  console.log(`the second month is charged ${Math.round((performance.now() - failedAt) / 1000)} s later`);
  await send(SUBSCRIPTION.name, CUSTOMERS, 'bill 3');
  await send(
    'payout',
    EMPLOYEES.filter((_, i) => i % 5 === 0),
    'approved',
  );
  await send(
    'payout',
    EMPLOYEES.filter((_, i) => i % 2 === 0),
    'receipt',
  );
  await until(() => isResting(false), { what: 'all runs have ended', pollMs: 1000, timeoutMs: PHASE_MS });
  // The deletion of a copy follows the end of its run.
  await sleep(2000);

  const payments = [...booked('month'), ...booked('wage')];
  const [expected, paid] = [MONTHS * CUSTOMERS.length + EMPLOYEES.length, new Set(payments).size];
  const left = (await pool.query('select 1 from kvorum.kit_journals')).rows.length;
  console.log(
    `${paid} of ${expected} payments are booked, ${payments.length - paid} of them twice; ` +
      `the payroll has booked ${booked('report').join(', ')}; ${left} rows of copies are left`,
  );
  const uncopied = new Set(booked('uncopied:').map((line) => line.slice('uncopied:'.length)));
  const twice = payments.filter((what, i) => payments.indexOf(what) < i);
  if (twice.length > 0) {
    // As on a machine so busy that a statement takes more than a second.
    const count = twice.filter((what) => uncopied.has(what)).length;
    console.log(`${count} of the double payments were made while kvorum_kit_uncopied_runs was above 0`);
  }
  const isReported = booked('report').join() === `report/${EMPLOYEES.length}`;
  return paid === expected && payments.length === expected && isReported && left === 0;
}

const names = process.argv.slice(2);
if (names[0] === 'work') await work(...(names.slice(1) as [string, string, string, string]));
else if (!names.every((name) => Object.hasOwn(DRILLS, name))) {
  throw new Error(`the drills are ${Object.keys(DRILLS).join(', ')}`);
} else {
  for (const name of names.length > 0 ? names : Object.keys(DRILLS).filter((each) => each !== 'without-copies')) {
    console.log(`drill ${name}`);
    if (!(await prove(DRILLS[name]!))) process.exitCode = 1;
  }
}
