/**
 * Lets many runs become due in the same millisecond, with one node and one instance of a service.
 * All must end without a lost lease, and in at most 1.5 times the memory of the first number.
 *
 *     npm run build && node test/suites/load/due-runs.ts 10000 100000
 *
 * `--takeover`: the instance starts when the runs are due. `--outage 60`: the bank fails for so
 * many seconds. The runs are written as a sleeping run is stored, since that is much faster.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { connect, put } from '../../../src/client/index.ts';
import type { Client, PutOperation } from '../../../src/client/index.ts';
import { RUN_FORMAT } from '../../../src/kit/flow/stored/records.ts';
import type { JournalEntry } from '../../../src/kit/flow/stored/journal-entry.ts';
import type { RunRecord } from '../../../src/kit/flow/stored/records.ts';
import { inParallel } from '../../../src/kit/in-parallel.ts';
import { joined, ServiceKeys } from '../../../src/kit/keys.ts';
import { Cluster, STABLE } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { startBoundChild } from '../../support/processes/bound-child.ts';
import { builtProgram } from './built-program.ts';

interface WorkerReport {
  /** Largest resident memory. */
  readonly mib: number;
  readonly lostShards: number;
  readonly charges: number;
  /** Largest number of calls of the bank at once. */
  readonly most: number;
  readonly errors: readonly string[];
}

const KEYS = new ServiceKeys('billing');
const MAX_GROWTH = 1.5;
const CONCURRENCY = 1000;
const RUNS_OF_A_WRITE = 40;
/** Time for writing a run, with a wide margin. */
const WRITE_MS = 0.4;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { takeover: { type: 'boolean', default: false }, outage: { type: 'string', default: '0' } },
});
const sizes = positionals.length > 0 ? positionals.map(Number) : [10_000, 100_000];
const outageMs = 1000 * Number(values.outage);
if (!sizes.every((runs) => Number.isInteger(runs) && runs > 0) || !(outageMs >= 0)) {
  throw new Error('each argument must be a number of runs, and --outage a number of seconds');
}
const PROGRAM = builtProgram();

function sleepingRun(id: string, due: number): PutOperation[] {
  const key = KEYS.run('renewal', id);
  const at = Date.now();
  const record: RunRecord = { run: id, format: RUN_FORMAT, input: due, at };
  const entry: JournalEntry = { type: 'sleep', isOptional: false, after: 0, duration: due - at, at, due };
  return [
    put(key, JSON.stringify(record)),
    put(`${key}s/${joined('sleep', 'month')}`, JSON.stringify(entry)),
    put(KEYS.timer(due, 'renewal', id, 'wait'), ''),
  ];
}

async function writeRuns(client: Client, runs: number, due: number): Promise<void> {
  const ids = Array.from({ length: runs }, (_, i) => `customer-${i}`);
  const parts = Array.from({ length: Math.ceil(runs / RUNS_OF_A_WRITE) }, (_, i) => i * RUNS_OF_A_WRITE);
  await inParallel(parts, (at) =>
    client.txn({ then: ids.slice(at, at + RUNS_OF_A_WRITE).flatMap((id) => sleepingRun(id, due)) }),
  );
}

async function nextMessage(worker: ChildProcess): Promise<unknown> {
  const ended = once(worker, 'exit').then(() => Promise.reject(new Error('the service has ended')));
  return (await Promise.race([once(worker, 'message'), ended]))[0];
}

async function measure(runs: number): Promise<WorkerReport> {
  const cluster = await Cluster.create({ nodes: 1, args: STABLE });
  const node = cluster.nodes[0]!;
  const client = connect(node.url, { timeout: '60s', attemptTimeout: '30s' });
  let worker: ChildProcess | undefined;
  const startWorker = async (): Promise<void> => {
    worker = startBoundChild(path.join(import.meta.dirname, 'due-worker.mjs'), [node.url, String(outageMs)]);
    await nextMessage(worker);
  };
  try {
    node.entry = PROGRAM;
    await cluster.startAll();
    await client.lease().then((lease) => lease.close());
    if (!values.takeover) await startWorker();
    const due = Math.ceil(Date.now() + (values.takeover ? 0 : 3000 + runs * WRITE_MS));
    await writeRuns(client, runs, due);
    if (values.takeover) await startWorker();
    else if (Date.now() > due) throw new Error('the runs were due before all were written: the machine is too busy');
    await sleep(Math.max(0, due - Date.now()));
    const began = performance.now();
    await until(async () => (await client.keys({ prefix: KEYS.allRuns, limit: 1 })).entries.length === 0, {
      what: 'the end of all runs',
      timeoutMs: 120_000 + 2 * outageMs + 10 * runs,
      pollMs: 500,
    });
    const seconds = Math.round((performance.now() - began) / 1000);
    worker!.send('report');
    const report = (await nextMessage(worker!)) as WorkerReport;
    console.log(
      `${runs} runs: ended in ${seconds} s, ${report.mib} MiB, ${report.charges} charges, ${report.most} at once, ` +
        `${report.lostShards} lost shards`,
    );
    for (const error of report.errors) console.log(`  ${error}`);
    return report;
  } finally {
    worker?.kill('SIGKILL');
    await client.close();
    await cluster.destroy();
  }
}

let firstMib: number | undefined;
for (const runs of sizes) {
  const { mib, lostShards, charges, most, errors } = await measure(runs);
  if (firstMib !== undefined) console.log(`  ${(mib / firstMib).toFixed(2)} times the memory of ${sizes[0]} runs`);
  firstMib ??= mib;
  const isRight = charges === runs && most <= CONCURRENCY && lostShards === 0 && errors.length === 0;
  if (!isRight || mib > MAX_GROWTH * firstMib) process.exitCode = 1;
}
