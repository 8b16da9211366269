/**
 * Measures `kvorum cells move` from one cluster to two cells, each with one node: the pause of a
 * worker, and the memory of the command. `node test/suites/load/move.ts 10000 100000` takes the
 * numbers of open runs. One run is real, and the others are copies of its keys under other ids.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';

import { initCells } from '../../../src/client/cells/init-cells.ts';
import { connect, put } from '../../../src/client/index.ts';
import type { Cells, Client, PutOperation } from '../../../src/client/index.ts';
import { inParallel } from '../../../src/kit/in-parallel.ts';
import { service } from '../../../src/kit/index.ts';
import { ServiceKeys, shardOf } from '../../../src/kit/keys.ts';
import { Cluster, STABLE } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';

const COMMAND = path.join(import.meta.dirname, '../../../cmd/kvorum.ts');
/** Heap in which the command has to finish, whatever the number of runs. */
const HEAP_MIB = 64;
/** If the young generation outgrows the free heap, V8 collects the whole heap each time. */
const SEMI_SPACE_MIB = 8;
const MAX_PAUSE_MS = 60_000;
const RUNS_OF_A_WRITE = 32;
const KEYS = new ServiceKeys('orders');

async function startWorker(cluster: Client | Cells) {
  const orders = service('orders', { cluster });
  const checkout = orders.flow('checkout', async (run, order: { readonly total: number }) => {
    await run.step('charge', () => ({ charged: order.total }));
    return (await run.waitFor('packed', { timeout: '14d' })) !== null;
  });
  await orders.start();
  return { orders, checkout };
}

async function copyFirstRun(client: Client, runs: number): Promise<void> {
  const read = async (prefix: string) => (await client.list({ prefix })).entries;
  const isResting = async (): Promise<boolean> =>
    (await read(KEYS.allTimers)).every(({ key }) => key.endsWith('/wait'));
  // The timers of the start and of the guard go away.
  await until(isResting, { what: 'the run has only the timer of its wait', timeoutMs: 120_000, pollMs: 100 });
  const entries = [...(await read(KEYS.allRuns)), ...(await read(KEYS.allTimers))];
  const copyOf = (id: string): PutOperation[] =>
    entries.map(({ key, value }) =>
      put(key.replace(`/${shardOf('order-0')}/`, `/${shardOf(id)}/`).replace('/order-0/', `/${id}/`), value),
    );
  const ids = Array.from({ length: runs - 1 }, (_, i) => `order-${i + 1}`);
  const parts = Array.from({ length: Math.ceil(ids.length / RUNS_OF_A_WRITE) }, (_, i) => i * RUNS_OF_A_WRITE);
  await inParallel(parts, (at) => client.txn({ then: ids.slice(at, at + RUNS_OF_A_WRITE).flatMap(copyOf) }));
}

/** Resolves with the largest resident memory of the command, in MiB. */
async function runMove(args: readonly string[], onStop: () => Promise<void>): Promise<number> {
  const flags = [`--max-old-space-size=${HEAP_MIB}`, `--max-semi-space-size=${SEMI_SPACE_MIB}`];
  const child = spawnBound([process.execPath, ...flags, COMMAND, 'cells', 'move', ...args], {});
  const closed = once(child, 'close');
  const began = performance.now();
  let kib = 0;
  const timer = setInterval(() => {
    kib = Number(/VmHWM:\s*(\d+)/u.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))?.[1] ?? kib);
  }, 100);
  child.once('exit', () => clearInterval(timer));
  for await (const line of createInterface({ input: child.stderr! })) {
    console.log(`${((performance.now() - began) / 1000).toFixed(1).padStart(7)} s  ${line}`);
    if (line.startsWith('stop now')) await onStop();
  }
  const [code] = (await closed) as [number | null];
  if (code !== 0) throw new Error(`the command has ended with ${code}`);
  return Math.round(kib / 1024);
}

async function measure(runs: number): Promise<boolean> {
  const clusters: Cluster[] = [];
  const clients: Client[] = [];
  try {
    for (let i = 0; i < 3; i++) {
      const cluster = await Cluster.create({ nodes: 1, args: STABLE });
      clusters.push(cluster);
      await cluster.startAll();
      clients.push(connect(cluster.nodes[0]!.url, { timeout: '60s', attemptTimeout: '30s' }));
      await clients[i]!.lease().then((lease) => lease.close());
    }
    const [from, ...to] = clusters.map(({ nodes }) => nodes[0]!.url);
    const cells = await initCells(clients.slice(1));
    const old = await startWorker(clients[0]!);
    await old.orders.startRun(old.checkout, 'order-0', { total: 900 });
    await copyFirstRun(clients[0]!, runs);
    console.log(`${runs} open runs`);
    let stoppedAt = 0;
    const args = [
      '--from',
      from!,
      '--to',
      to.join(';'),
      '--database',
      'orders=none',
      '--wait',
      '1m',
      '--timeout',
      '60s',
    ];
    const mib = await runMove(args, async () => {
      stoppedAt = performance.now();
      await old.orders.close();
    });
    const { orders, checkout } = await startWorker(cells);
    const id = `order-${runs - 1}`;
    await orders.send(checkout, id, 'packed');
    const isPacked = await orders.execute(checkout, id, { total: 900 });
    const pauseMs = performance.now() - stoppedAt;
    await orders.close();
    const timers = await Promise.all(cells.all.map((client) => client.count({ prefix: KEYS.allTimers })));
    const waiting = timers.reduce((sum, count) => sum + count);
    console.log(`  pause ${(pauseMs / 1000).toFixed(1)} s, memory ${mib} MiB, ${waiting} runs still wait`);
    return isPacked && waiting === runs - 1 && pauseMs < MAX_PAUSE_MS;
  } finally {
    await Promise.all(clients.map((client) => client.close()));
    await Promise.all(clusters.map((cluster) => cluster.destroy()));
  }
}

for (const runs of process.argv.length > 2 ? process.argv.slice(2).map(Number) : [10_000, 100_000]) {
  if (!Number.isInteger(runs) || runs < 2) throw new Error('each argument must be a number of runs, from 2 on');
  if (!(await measure(runs))) process.exitCode = 1;
}
