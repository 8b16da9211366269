/**
 * Measures work sharding with real processes: the time for which shards have no owner after a
 * crash, a supervised crash and a stop. Also measures the cost of idle instances for the members.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { askJson } from './cluster.ts';
import type { KvorumCluster } from './kvorum-cluster.ts';
import { cpuPercent } from './machine.ts';
import type { Figures } from './result.ts';
import type { Owned, ShardLoadOptions } from './shard-load.ts';
import { freeAddresses, until, type ProcessSandbox } from './process-sandbox.ts';
import type { Program } from './program.ts';

const COMMAND = join(import.meta.dirname, '..', 'cmd', 'kvorum.ts');
const LOAD = join(import.meta.dirname, 'shard-load.ts');
const SPACE = 'bench';
const TTL_MS = 5000;
const FULL_PROCESSES = 9;
const TIMEOUT_MS = 300_000;
/** Interval of requests while shards move. */
const POLL_MS = 500;
/** A lease was renewed less than this long ago. */
const JUST_RENEWED_MS = 100;
/** Time without a change before CPU is measured: pages of code are warm. */
const SETTLE_MS = 5000;
/** Worker for `kvorum shards run`, which releases each shard at once. */
const WORKER = ['sed', '-u', 's/^drain/released/'];

export interface ShardCaseOptions {
  /** Number of instances: one more than a multiple of nine. */
  readonly instances: number;
  readonly shards: number;
  /** Duration of the CPU measurement at rest. */
  readonly seconds: number;
  readonly say: (text: string) => void;
}

interface InstanceProcess {
  readonly control: string;
  readonly server: Program;
}

export async function measureShards(
  sandbox: ProcessSandbox,
  cluster: KvorumCluster,
  { instances, shards, seconds, say }: ShardCaseOptions,
): Promise<Figures> {
  await sleep(SETTLE_MS);
  const alone = await cpuPercent(cluster.pids(), seconds);
  const start = async (prefix: string, count: number): Promise<InstanceProcess> => {
    const [control = ''] = await freeAddresses(1);
    const options: ShardLoadOptions = {
      instances: count,
      prefix,
      endpoints: cluster.urls(),
      space: SPACE,
      shards,
      ttlMs: TTL_MS,
      control,
    };
    return { control, server: sandbox.start(process.execPath, [LOAD, JSON.stringify(options)]) };
  };
  const others: InstanceProcess[] = [];
  for (let i = 1; i <= FULL_PROCESSES; i++) others.push(await start(`i${i}`, (instances - 1) / FULL_PROCESSES));
  const shared = `${shards} shards, ${instances} instances`;
  try {
    const killed = await start('killed', 1);
    await balanced([...others, killed], shards, instances);
    say(`  ${shared}: all owned`);
    await sleep(SETTLE_MS);
    const members = await cpuPercent(cluster.pids(), seconds);

    const renewedAt = await lastRenewal(cluster, killed);
    void killed.server.kill();
    const crash = (await allOwned(others, shards)) - renewedAt;
    say(`  crash: last onAcquire ${Math.round(crash)} ms after the last renewal`);

    const stopped = await start('stopped', 1);
    await balanced([...others, stopped], shards, instances);
    const stoppedAt = Date.now();
    const closing = ask(stopped, '/close');
    const stop = (await allOwned(others, shards)) - stoppedAt;
    await closing;
    say(`  stop: last onAcquire after ${Math.round(stop)} ms`);
    await stopped.server.kill();

    const supervised = await superviseAndKill(sandbox, cluster, others, shards, instances);
    return {
      crashMs: crash,
      supervisedMs: supervised,
      stopMs: stop,
      memberCpuPercent: members === null ? null : members / cluster.pids().length,
      memberAloneCpuPercent: alone === null ? null : alone / cluster.pids().length,
    };
  } finally {
    await Promise.all(others.map(({ server }) => server.kill()));
  }
}

/**
 * Kills a worker of `kvorum shards run` with SIGKILL. Returns null if the system does not list the
 * children of a process.
 */
async function superviseAndKill(
  sandbox: ProcessSandbox,
  cluster: KvorumCluster,
  others: readonly InstanceProcess[],
  shards: number,
  instances: number,
): Promise<number | null> {
  const parent = sandbox.start(process.execPath, [
    COMMAND,
    'shards',
    'run',
    SPACE,
    '--endpoints',
    cluster.urls().join(','),
    '--',
    ...WORKER,
  ]);
  const share = Math.floor(shards / instances);
  await until('the supervised worker has its shards', TIMEOUT_MS, async () => {
    const owned = await Promise.all(others.map((crowd) => ask(crowd)));
    return owned.reduce((sum, one) => sum + one.shards, 0) <= shards - share ? true : null;
  });
  const pid = childOf(parent.pid);
  if (pid === null) {
    await parent.kill();
    return null;
  }
  const killedAt = Date.now();
  process.kill(pid, 'SIGKILL');
  return (await allOwned(others, shards)) - killedAt;
}

function childOf(pid: number): number | null {
  try {
    const [child] = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ');
    return child === undefined || child === '' ? null : Number(child);
  } catch {
    return null;
  }
}

/** Waits until every instance has its share and every shard has an owner. */
async function balanced(crowds: readonly InstanceProcess[], shards: number, instances: number): Promise<void> {
  const least = Math.floor(shards / instances);
  await until('the shards are divided', TIMEOUT_MS, async () => {
    const owned = await Promise.all(crowds.map((crowd) => ask(crowd)));
    const isShared = owned.every((one) => one.shards >= least * one.leases.length);
    return isShared && owned.reduce((sum, one) => sum + one.shards, 0) === shards ? true : null;
  });
}

/**
 * Waits until `crowds` own all shards. Returns the wall-clock time of the last acquisition, which
 * the instances note. So the requests can be rare, and take no time from the instances.
 */
async function allOwned(crowds: readonly InstanceProcess[], shards: number): Promise<number> {
  const ownAll = async (): Promise<number | null> => {
    const owned = await Promise.all(crowds.map((crowd) => ask(crowd)));
    const sum = owned.reduce((total, one) => total + one.shards, 0);
    return sum === shards ? Math.max(...owned.map(({ lastAcquiredAtMs }) => lastAcquiredAtMs)) : null;
  };
  await sleep(POLL_MS);
  return await until('all shards have owners', TIMEOUT_MS, ownAll, POLL_MS);
}

async function ask({ control, server }: InstanceProcess, path = '/'): Promise<Owned> {
  return await until(`${control} answers`, TIMEOUT_MS, async () => {
    if (!server.alive) throw new Error(`instances ended: ${server.logTail()}`);
    try {
      const response = await fetch(`http://${control}${path}`, { method: 'POST' });
      return (await response.json()) as Owned;
    } catch {
      // It does not listen yet.
      return null;
    }
  });
}

/**
 * Waits until the only instance of a process renews its lease, and returns the time. No other
 * renewal is on its way then, which could extend the lease after the process is killed.
 */
async function lastRenewal(cluster: KvorumCluster, crowd: InstanceProcess): Promise<number> {
  const { leases } = await ask(crowd);
  // Only the leader knows the remaining time of a lease exactly.
  const url = cluster.urls()[(await cluster.leader()) ?? 0];
  return await until('the instance renews its lease', TIMEOUT_MS, async () => {
    const lease = (await askJson(`${url}/v1/leases/${leases[0]}`)) as { remainingMs: number } | null;
    if (lease === null) throw new Error(`the lease ${leases[0]} is gone`);
    return lease.remainingMs > TTL_MS - JUST_RENEWED_MS ? Date.now() - (TTL_MS - lease.remainingMs) : null;
  });
}
