/**
 * The case `with-lock` measures a lock as a Node.js service uses it. All servers stay alive, and
 * the systems take turns, so that the figures of a round are for the same state of the machine.
 */
import { join } from 'node:path';
import { NODES } from '../cluster.ts';
import { EtcdCluster } from '../etcd-cluster.ts';
import { CHECKOUT, KvorumCluster } from '../kvorum-cluster.ts';
import { totalCpuSeconds } from '../machine.ts';
import { installPackages } from '../peer-packages.ts';
import { IOREDIS, startRedis } from '../peers.ts';
import type { Program } from '../program.ts';
import type { Figures } from '../result.ts';
import type { EverydayCase, EverydayRun } from './everyday-case.ts';
import type { Sample } from './everyday-report.ts';
import type { LockClientOptions, LockRun, LockRunResult } from './with-lock-load.ts';

interface System {
  readonly name: string;
  readonly serverPids: readonly number[];
  readonly service: Program;
}

const LOAD = join(import.meta.dirname, 'with-lock-load.ts');
const SHAPES: Readonly<Record<string, Omit<LockRun, 'seconds'>>> = {
  alone: { callers: 1, isShared: false, pauseMs: 20 },
  busy: { callers: 32, isShared: false, pauseMs: 0 },
  contended: { callers: 8, isShared: true, pauseMs: 0 },
};

export const WITH_LOCK: EverydayCase = {
  description: 'Measure withLock in a Node.js service, over HTTP and over kvorum://.',
  help: `
Shapes:
  alone      one caller, which locks a new name 20 ms after its last release
  busy       32 callers, and a new name for each lock
  contended  8 callers of one name, which each holds for 1 ms

Each system has three servers that sync their writes, and its own client with its defaults. etcd is
called through the package etcd3, which cannot wait for a lock. Redlock needs redis-server in the
PATH, and its packages are installed for the run.

The system unbatched is http with batch: false, and unawaited is http with awaitRelease: false.`,
  otherSystems: ['etcd', 'redlock'],
  own: ['http', 'unbatched', 'unawaited', 'stream'],
  seconds: 4,
  warmupSeconds: 4,
  figures: [
    { key: 'perSecond', title: 'locks/s', digits: 0, better: 'more' },
    { key: 'p50Ms', title: 'p50 ms', digits: 1, better: 'less' },
    { key: 'longestMs', title: 'longest ms', digits: 0, better: 'less' },
    { key: 'callerCpuMs', title: 'CPU ms/lock, caller', digits: 2, better: 'less' },
    { key: 'serversCpuMs', title: 'servers', digits: 2, better: 'less' },
  ],
  measure,
};

async function* measure(run: EverydayRun): AsyncGenerator<Sample> {
  const all = await startSystems(run);
  for (const [shape, callers] of Object.entries(SHAPES)) {
    const systems = all.filter(({ name }) => !(callers.isShared && name === 'etcd3'));
    if (run.warmupSeconds > 0) {
      for (const system of systems) await measureRun(system, { ...callers, seconds: run.warmupSeconds });
    }
    for (let round = 1; round <= run.rounds; round++) {
      for (const system of systems) {
        const figures = await measureRun(system, { ...callers, seconds: run.seconds });
        yield { shape, round, system: system.name, figures };
      }
    }
  }
}

async function startSystems({ sandbox, etcd, hasRedlock, checkouts }: EverydayRun): Promise<System[]> {
  const systems: System[] = [];
  const add = (name: string, serverPids: readonly number[], client: LockClientOptions): void => {
    systems.push({ name, serverPids, service: sandbox.converse(process.execPath, [LOAD, JSON.stringify(client)]) });
  };
  for (const [at, checkout] of [CHECKOUT, ...checkouts].entries()) {
    const cluster = await KvorumCluster.createOf(checkout, sandbox, `kvorum-${at}`);
    await cluster.start();
    for (const via of ['http', 'stream'] as const) {
      const client = { checkout, endpoints: cluster.endpoints(via), secret: cluster.joining().secret };
      add(at === 0 ? via : `${via} of ${checkout}`, cluster.pids(), { kind: 'kvorum', ...client });
      if (at > 0 || via !== 'http') continue;
      add('unbatched', cluster.pids(), { kind: 'kvorum', ...client, batch: false });
      add('unawaited', cluster.pids(), { kind: 'kvorum', ...client, awaitRelease: false });
    }
  }
  if (etcd !== null) {
    const cluster = await EtcdCluster.create(sandbox, 'etcd', { server: etcd, programs: '' });
    await cluster.start();
    add('etcd3', cluster.pids(), { kind: 'etcd3', hosts: cluster.clientAddresses() });
  }
  if (hasRedlock) {
    const packages = await installPackages(sandbox, ['redlock@5.0.0-beta.2', IOREDIS]);
    const servers = await Promise.all(Array.from({ length: NODES }, () => startRedis(sandbox)));
    const pids = servers.map((server) => server.process.pid);
    add('redlock', pids, { kind: 'redlock', packages, ports: servers.map(({ port }) => port) });
  }
  return systems;
}

async function measureRun({ serverPids, service }: System, run: LockRun): Promise<Figures> {
  const before = totalCpuSeconds(serverPids);
  service.writeLine(JSON.stringify(run));
  const { locks, ...figures } = JSON.parse(await service.readLine()) as LockRunResult;
  const after = totalCpuSeconds(serverPids);
  return { ...figures, serversCpuMs: before === null || after === null ? null : (1000 * (after - before)) / locks };
}
