/**
 * Shows that a parent with many children survives kills, and that its cancel reaches all of them:
 * `node test/suites/load/children.ts 10000`. One node and two workers are real processes. A worker
 * writes each request to the bank into a file, and this process keeps the books from that file.
 *
 * The first parent ends by itself. The second is cancelled while all its children wait. In each
 * phase, one worker is killed, and later both.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect } from '../../../src/client/index.ts';
import { CancelledError, service } from '../../../src/kit/index.ts';
import type { Flow, Run } from '../../../src/kit/index.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';

interface Payroll {
  readonly count: number;
  /** The children wait for a year after their payment. */
  readonly waits: boolean;
}

const PAYROLL: Flow<Payroll, number> = { name: 'payroll' };
/** Heap in which a worker has to stay, whatever the number of children. */
const HEAP_MIB = 256;
const PHASE_MS = 300_000;

async function work(url: string, file: string): Promise<void> {
  const note = (kind: string, id: string, key = ''): void => appendFileSync(file, `${kind} ${id} ${key}\n`);
  const hr = service('hr', { cluster: url });
  const payout = hr.flow('payout', async (run, waits: boolean) => {
    await run.step('pay', ({ key }) => note('pay', run.id, key), { undo: ({ key }) => note('undo', run.id, key) });
    if (waits) await run.sleep('365d');
    return run.id;
  });
  hr.flow(PAYROLL, async (run: Run<Payroll>, { count, waits }) => {
    note('replay', run.id);
    const list = Array.from({ length: count }, (_, i) => ({ id: `${run.id}/${i}`, input: waits }));
    const outcomes = await run.children('pay', payout, list);
    return outcomes.filter((outcome, i) => outcome.status === 'fulfilled' && outcome.value === list[i]!.id).length;
  });
  await hr.start();
}

async function prove(count: number): Promise<boolean> {
  const { Cluster, STABLE } = await import('../../support/processes/node-cluster.ts');
  const cluster = await Cluster.create({ nodes: 1, args: STABLE });
  const { url } = cluster.nodes[0]!;
  const file = path.join(cluster.directory, 'bank.txt');
  const client = connect(url, { timeout: '60s' });
  const hr = service('hr', { cluster: client });
  const workers: ChildProcess[] = [];
  let peakMib = 0;
  let hasWorkerFailed = false;

  const startWorker = (): void => {
    const args = [`--max-old-space-size=${HEAP_MIB}`, import.meta.filename, 'worker', url, file];
    const worker = spawnBound([process.execPath, ...args], { stdio: 'inherit' });
    worker.once('exit', () => (hasWorkerFailed ||= !worker.killed));
    workers.push(worker);
  };
  const kill = async (number: number): Promise<void> => {
    for (const worker of workers.splice(0, number)) {
      if (worker.exitCode !== null || worker.signalCode !== null) continue;
      const status = process.platform === 'linux' ? readFileSync(`/proc/${worker.pid}/status`, 'utf8') : '';
      peakMib = Math.max(peakMib, Math.round(Number(/VmHWM:\s*(\d+)/u.exec(status)?.[1] ?? 0) / 1024));
      worker.kill('SIGKILL');
      await once(worker, 'exit');
    }
  };
  const requests = (kind: string, parent: string): string[] =>
    readFileSync(file, 'utf8')
      .split('\n')
      .filter((line) => line.startsWith(`${kind} ${parent}`));
  /** A repeated request has the same key, and so the same line. */
  const booked = (kind: string, parent: string): number => new Set(requests(kind, parent)).size;
  const isBookedOnce = (kind: string, parent: string): boolean =>
    booked(kind, parent) === count && new Set(requests(kind, parent).map((line) => line.split(' ')[1])).size === count;
  const withKills = async (kind: string, parent: string): Promise<void> => {
    const end = performance.now() + PHASE_MS;
    for (const [share, killed] of [
      [0.25, 1],
      [0.6, 2],
      [1, 0],
    ] as const) {
      while (booked(kind, parent) < share * count) {
        if (hasWorkerFailed) throw new Error(`${parent}: a worker has ended by itself`);
        if (performance.now() > end) {
          throw new Error(`${parent}: ${kind} has reached ${booked(kind, parent)} of ${count} in ${PHASE_MS / 1000} s`);
        }
        await sleep(250);
      }
      await kill(killed);
      while (workers.length < 2) startWorker();
    }
  };
  const phase = async (parent: string, waits: boolean): Promise<boolean> => {
    const [began, { revision }] = [performance.now(), await client.keys({ limit: 1 })];
    await hr.startRun(PAYROLL, parent, { count, waits });
    await withKills('pay', parent);
    if (waits) await hr.cancel(PAYROLL, parent).then(() => withKills('undo', parent));
    const signal = AbortSignal.timeout(PHASE_MS);
    const outcome = await hr.execute(PAYROLL, parent, { count, waits }, { signal }).catch((error: unknown) => error);
    const commits = (await client.keys({ limit: 1 })).revision - revision;
    console.log(
      `${parent}: ${String(outcome)}; ${booked('pay', parent)} paid, ${booked('undo', parent)} undone, ` +
        `${requests('replay', parent).length} calls of the parent, ${commits} commits, ` +
        `${Math.round((performance.now() - began) / 1000)} s`,
    );
    const hasEnded = waits ? CancelledError.is(outcome) : outcome === count;
    return hasEnded && isBookedOnce('pay', parent) && (waits ? isBookedOnce('undo', parent) : !booked('undo', parent));
  };

  try {
    writeFileSync(file, '');
    await cluster.startAll();
    await hr.start({ producer: true });
    while (workers.length < 2) startWorker();
    const results = [await phase('finished', false), await phase('cancelled', true)];
    // The last commit of a child follows the outcome at its parent.
    const openKeys = (): Promise<number> => client.count({ prefix: 'kit/s/hr/f/' });
    for (let i = 0; i < 100 && (await openKeys()) > 0; i++) await sleep(100);
    const left = await openKeys();
    await kill(workers.length);
    console.log(`${left} keys of runs are left; a worker has used at most ${peakMib} MiB`);
    return !results.includes(false) && left === 0 && !hasWorkerFailed;
  } finally {
    await kill(workers.length);
    await hr.close();
    await client.close();
    await cluster.destroy();
  }
}

const [first = '10000', url, file] = process.argv.slice(2);
if (first === 'worker') await work(url!, file!);
else if (!/^[1-9]\d*$/u.test(first)) throw new Error('the argument must be a number of children');
else if (!(await prove(Number(first)))) process.exitCode = 1;
