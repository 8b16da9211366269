/**
 * Fills a cluster until it refuses new keys, and shows that it can still do all that an operator
 * needs: `node test/suites/load/full-heap.ts [--heap MIB | --memory MIB] [--members N] [--shape
 * S]`.
 *
 * `--memory` puts each process into a control group with that limit, as a container does, and needs
 * root. The shapes of keys are `orders`, `short` and `long`. With `--upgrade`, members of 0.8.0
 * first fill 70 % of their heap with orders.
 */
import { deepEqual, equal, ok, rejects } from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { parseArgs } from 'node:util';

import { connect, KvorumError, put, type Operation } from '../../../src/client/index.ts';
import { service } from '../../../src/kit/index.ts';
import { Cluster, type NodeProcess } from '../../support/processes/node-cluster.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';
import { joinArguments } from '../../support/processes/node-process.ts';
import { releasedVersion } from '../../support/processes/released-version.ts';
import { builtProgram } from './built-program.ts';
import { mebibytes, printTable, seconds } from './table.ts';

const MIB = 2 ** 20;
const OPEN_RUNS = 200;
const TXN_KEYS = 126;
const ORDERS_OF_LEASE = 5000;
const ORDER = 'x'.repeat(300);
/** Live heap of a member of the package without keys, and of an order. */
const [EMPTY_HEAP_BYTES, ORDER_HEAP_BYTES] = [23 * MIB, 610];
const PATIENT_MS = 900_000;
const SHAPES: Record<string, (number: number, lease: string) => Operation[]> = {
  orders: (number, lease) => {
    const [id, customer] = [randomUUID(), `customer-${number % 1_000_000}`];
    return [
      put(`d/orders/${id}`, ORDER),
      put(`d/orders-of/${customer}/${id}`, 'true'),
      put(`d/once/order/${customer}/${randomUUID()}`, `{"result":{"id":"${id}"}}`, { lease }),
    ];
  },
  short: (number) => [put(`d/${randomUUID().slice(0, 2)}${number.toString(36)}`, '')],
  long: () => [put(`d/${randomUUID().repeat(20)}`, '')],
};

const { values } = parseArgs({
  options: {
    heap: { type: 'string', default: '128' },
    memory: { type: 'string' },
    members: { type: 'string', default: '3' },
    shape: { type: 'string', default: 'orders' },
    upgrade: { type: 'boolean', default: false },
  },
});
const [heapMib, memoryMib, members] = [Number(values.heap), Number(values.memory ?? Infinity), Number(values.members)];
const shape = SHAPES[values.shape];
if (!(heapMib >= 128 && memoryMib >= 512 && members >= 1) || shape === undefined) {
  throw new RangeError('usage: full-heap.ts [--heap MIB | --memory MIB] [--members N] [--shape orders|short|long]');
}
const PROGRAM = builtProgram();
await using stack = new AsyncDisposableStack();
const rows = [['step', 'took', 'result']];

const withHeap = (mib: number): string[] => ['env', `NODE_OPTIONS=--max-old-space-size=${mib} --max-semi-space-size=8`];

/** Returns the command prefix that gives a process its memory. */
function wrapOf(name: string): string[] {
  if (memoryMib === Infinity) return withHeap(heapMib);
  const isV1 = existsSync('/sys/fs/cgroup/memory');
  const own = /^\d+:memory:(.*)$/mu.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1] ?? '';
  const folder = path.join('/sys/fs/cgroup', isV1 ? `memory${own}` : '', `kvorum-heap-${process.pid}-${name}`);
  mkdirSync(folder);
  groups.defer(() => rmdirSync(folder));
  writeFileSync(path.join(folder, isV1 ? 'memory.limit_in_bytes' : 'memory.max'), String(memoryMib * MIB));
  const enter = `echo $$ > ${folder}/cgroup.procs && exec "$@"`;
  return ['sh', '-c', enter, 'sh', 'env', 'MALLOC_ARENA_MAX=2', 'KVORUM_GROW_HEAP=true'];
}

async function step(name: string, run: () => Promise<string | void>): Promise<void> {
  const fromMs = performance.now();
  const result = await run().catch((error: unknown) => {
    console.error(cluster.logTails());
    throw error;
  });
  rows.push([name, seconds(performance.now() - fromMs), result ?? '']);
  console.log(rows.at(-1)!.join('  '));
}

async function kvorum(...args: string[]): Promise<void> {
  const env = { PATH: process.env['PATH'], KVORUM_ENDPOINTS: cluster.urls[0], KVORUM_TIMEOUT: '60s' };
  const child = spawnBound([...commandWrap, process.execPath, PROGRAM, ...args], {
    env,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  const [errors] = await Promise.all([text(child.stderr!), once(child, 'close')]);
  equal(child.exitCode, 0, `kvorum ${args.join(' ')}: ${errors}`);
}

async function metric({ url }: NodeProcess, name: string): Promise<number> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return Number(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'mu').exec(metrics)?.[1]);
}

async function start(node: NodeProcess): Promise<string> {
  node.start();
  await node.ready(PATIENT_MS);
  const kibibytes = /^VmHWM:\s*(\d+)/mu.exec(readFileSync(`/proc/${node.pid}/status`, 'utf8'))![1];
  return `peak of ${mebibytes(1024 * Number(kibibytes))}`;
}

/** Adds a node that has no cluster yet. */
async function addNode(name: string, wrap: readonly string[], join: readonly string[] | null): Promise<NodeProcess> {
  const [http, peerAddress] = (await cluster.ports.take(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  const dataDir = path.join(cluster.directory, name);
  const own = ['--name', name, '--data-dir', dataDir, '--http', http, '--listen', peerAddress];
  const args = [...own, '--secret-file', cluster.secretFile, '--output', 'json', '--stop-on-stdin-end', ...TIMING];
  const all = join === null ? args : joinArguments(args, join, null);
  return cluster.add({ name, dataDir, http, peerAddress, args: all, wrap, entry: PROGRAM });
}

async function fits(write: Promise<unknown>): Promise<boolean> {
  try {
    await write;
    return true;
  } catch (error) {
    if (KvorumError.is(error, 'ERR_QUOTA') && 'heapLimitBytes' in error.details) return false;
    throw error;
  }
}

/** Writes until `isOver`, or until the cluster refuses for lack of memory. */
async function fill(isOver: () => boolean): Promise<void> {
  let isFull = false;
  const writer = async (): Promise<void> => {
    while (!isFull && !isOver()) {
      if (lease === null || items >= lease.until) {
        lease = { until: items + ORDERS_OF_LEASE, id: client.lease({ ttl: '20h' }).then(({ id }) => id) };
      }
      const [id, then] = [await lease.id, [] as Operation[]];
      const first = items;
      while (then.length < TXN_KEYS) then.push(...shape!(items++, id));
      const count = items - first;
      if (await fits(client.txn({ then }))) stored += count;
      else isFull = true;
    }
  };
  await Promise.all(Array.from({ length: 6 }, writer));
}

// Other work on the machine must not cause an election, and a member that lags needs a snapshot.
const TIMING = ['--election-timeout', '5s', '--log-keep-bytes', '1MiB'];
const groups = stack.use(new DisposableStack());
const commandWrap = wrapOf('command');
const cluster = stack.adopt(await Cluster.create({ nodes: members, args: TIMING, wrap: wrapOf }), (each) =>
  each.destroy(),
);
const first = [...cluster.nodes];
const earlier = values.upgrade ? stack.adopt(releasedVersion('857dea3'), (each) => each.remove()) : null;
for (const node of first) node.entry = earlier?.entry ?? PROGRAM;
await cluster.startAll();
const patient = { timeout: '5m', attemptTimeout: '30s' } as const;
const connectWith = (library: { readonly connect: typeof connect }) =>
  stack.use(
    library.connect(
      first.map(({ peerAddress }) => `kvorum://${peerAddress}`),
      { ...patient, secret: cluster.secret },
    ),
  );
// Clients and members of that release cannot connect to those of this version.
let client = connectWith(
  earlier === null
    ? { connect }
    : ((await import(`${earlier.root}/src/client/index.ts`)) as { connect: typeof connect }),
);
let [items, stored] = [0, 0];
let lease: { readonly until: number; readonly id: Promise<string> } | null = null;

const itemsBeforeUpgrade = (0.7 * heapMib * MIB - EMPTY_HEAP_BYTES) / ORDER_HEAP_BYTES;
if (earlier !== null) {
  await step('upgrade', async () => {
    await fill(() => items >= itemsBeforeUpgrade);
    // The first client stays open, because closing it would revoke the leases of the orders.
    for (const node of first) {
      await node.stop();
      node.entry = PROGRAM;
    }
    await Promise.all(first.map((node) => start(node)));
    await kvorum('upgrade', '--finish');
    client = connectWith({ connect });
    return `${stored} orders`;
  });
}

const shop = stack.use(
  service('shop', { cluster: first.map(({ url }) => url), connect: patient, onError: () => undefined }),
);
const checkout = shop.flow('checkout', async (run, order: number) => {
  const packed = await run.waitFor('packed', { timeout: '2d' });
  for (const name of ['ship', 'bill', 'mail']) await run.step(name, () => order);
  return packed !== null;
});
await shop.start();
const runs = Array.from({ length: OPEN_RUNS }, (_, order) => order);
await Promise.all(runs.map((order) => shop.startRun(checkout, String(order), order)));

if (earlier !== null) {
  await step('grow', async () => {
    const before = stored;
    await fill(() => items >= 1.05 * itemsBeforeUpgrade);
    ok(stored >= 1.04 * before, 'the upgraded cluster refuses new keys');
    return `${before} orders, then ${mebibytes(await metric(await cluster.leader(), 'kvorum_state_heap_bytes'))}`;
  });
}
const [lagging] = await cluster.followers();
await step('fill', async () => {
  if (lagging !== undefined) {
    const limit = await metric(lagging, 'kvorum_state_heap_limit_bytes');
    while ((await metric(lagging, 'kvorum_state_heap_bytes')) < 0.7 * limit) {
      const until = items + 5000;
      await fill(() => items >= until);
    }
    await lagging.stop();
  }
  await fill(() => false);
  const leader = await cluster.leader();
  const [keys, bytes] = [await metric(leader, 'kvorum_kv_keys'), await metric(leader, 'kvorum_state_heap_bytes')];
  return `${stored} of the shape ${values.shape}: ${keys} keys in ${mebibytes(bytes)}`;
});
if (lagging !== undefined) await step('catch up by a snapshot', () => start(lagging));
for (const node of first) {
  await node.stop();
  await step(`restart ${node.name}`, () => start(node));
}
await step('read and overwrite', async () => {
  let [count, from, hasMore] = [0, 'd/', true];
  while (hasMore && count < 1_000_000) {
    const { entries, nextCursor } = await client.list({ start: from, end: 'd0', limit: 1000 });
    const some = entries.slice(0, TXN_KEYS);
    await client.txn({
      then: some.map(({ key, value, lease: id }) => put(key, value, id === null ? {} : { lease: id })),
    });
    [count, from, hasMore] = [count + entries.length, `${entries.at(-1)!.key}\0`, nextCursor !== null];
  }
  return `${count} keys`;
});
await step('back up and restore', async () => {
  const file = path.join(cluster.directory, 'backup.kvorum');
  const restored = await addNode('restored', wrapOf('restored'), null);
  await kvorum('snapshot', 'save', file);
  await kvorum(
    'snapshot',
    'restore',
    file,
    '--name',
    'restored',
    '--data-dir',
    restored.dataDir,
    '--listen',
    restored.peerAddress,
  );
  await start(restored);
  const keys = await metric(restored, 'kvorum_kv_keys');
  ok(keys >= (values.shape === 'orders' ? 2 : 1) * stored, `the restored cluster has only ${keys} keys`);
  await restored.stop();
  return `${keys} keys without a lease`;
});
const peers = first.map(({ peerAddress }) => peerAddress);
await step('refuse a small heap', async () => {
  const small = await addNode('small', withHeap(80), peers);
  const node = first.at(-1)!;
  const { wrap } = node;
  await node.stop();
  node.wrap = small.wrap;
  const advice = /the heap of \w+ is too small: .*--max-old-space-size=\d+/u;
  await rejects(start(node), advice);
  node.wrap = wrap;
  await start(node);
  await rejects(start(small), advice);
  equal((await small.exited).code, 78);
});
await step('add a member', async () => {
  const added = await addNode('added', wrapOf('added'), peers);
  first.push(added);
  return await start(added);
});
await step('finish the open runs', async () => {
  await fill(() => false);
  for (let id = 0; await fits(client.put(`d/last/${id}`, '')); id++);
  await rejects(shop.startRun(checkout, 'new', 0), { code: 'ERR_QUOTA' });
  await Promise.all(runs.map((order) => shop.send(checkout, String(order), 'packed', order)));
  deepEqual(
    await Promise.all(runs.map((order) => shop.execute(checkout, String(order), order))),
    runs.map(() => true),
  );
  await shop.close();
  return `${OPEN_RUNS} runs`;
});
await step('empty', async () => {
  await rejects(client.deleteRange({ prefix: 'd/' }), { code: 'ERR_QUOTA', message: /in parts/u });
  await kvorum('del', '--prefix', 'd/', '--in-parts');
  equal((await client.keys({ prefix: 'd/', limit: 1 })).count, 0);
  await client.put('d/again', ORDER);
});
deepEqual(
  first.filter(({ alive }) => !alive).map(({ name }) => name),
  [],
);
printTable(rows);
