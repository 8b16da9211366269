/**
 * A service that runs a short function under a lock, with the client of one system and its
 * defaults: `node bench/everyday/with-lock-load.ts '{"kind":…}'`. It answers each line of input, a
 * `LockRun`, with a line of output, a `LockRunResult`. The process lasts for all runs, so that the
 * warm-up also compiles the client's code.
 */
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type * as Kvorum from '../../src/client/index.ts';
import { requireFrom } from '../peer-packages.ts';
import { median } from '../result.ts';

export type LockClientOptions =
  | {
      readonly kind: 'kvorum';
      readonly checkout: string;
      readonly endpoints: readonly string[];
      readonly secret: string;
      readonly batch?: boolean;
      readonly awaitRelease?: boolean;
    }
  | { readonly kind: 'etcd3'; readonly hosts: readonly string[] }
  | { readonly kind: 'redlock'; readonly packages: string; readonly ports: readonly number[] };

export interface LockRun {
  readonly callers: number;
  /** True: all callers hold the same name for a millisecond. False: each lock has a new name. */
  readonly isShared: boolean;
  /** Pause of a caller after each lock. */
  readonly pauseMs: number;
  readonly seconds: number;
}

export interface LockRunResult {
  readonly locks: number;
  readonly perSecond: number;
  /** From the call until it returns, after the release. */
  readonly p50Ms: number;
  readonly longestMs: number;
  /** For each lock. */
  readonly callerCpuMs: number;
}

type WithLock = (name: string, work: () => Promise<void>) => Promise<unknown>;

/** Parts of `ioredis` and `redlock` that are used here. */
type RedisClass = new (port: number, host: string) => object;
type RedlockClass = new (
  servers: readonly object[],
  options: object,
) => { using(names: readonly string[], ttlMs: number, work: () => Promise<void>): Promise<unknown> };

/** Kvorum's default. */
const REDLOCK_TTL_MS = 15_000;
/** With its default of 10, Redlock gives up on a contended name. */
const REDLOCK_RETRIES = 1000;

async function open(options: LockClientOptions): Promise<WithLock> {
  if (options.kind === 'kvorum') {
    const { connect } = requireFrom(options.checkout, './src/client/index.ts') as typeof Kvorum;
    const client = connect(options.endpoints, { secret: options.secret, batch: options.batch });
    return (name, work) => client.withLock(name, { wait: '30s', awaitRelease: options.awaitRelease }, work);
  }
  if (options.kind === 'etcd3') {
    const { Etcd3 } = await import('etcd3');
    const client = new Etcd3({ hosts: [...options.hosts] });
    return (name, work) => client.lock(name).do(work);
  }
  const { Redis } = requireFrom(options.packages, 'ioredis') as { Redis: RedisClass };
  const { default: Redlock } = requireFrom(options.packages, 'redlock') as { default: RedlockClass };
  const servers = options.ports.map((port) => new Redis(port, '127.0.0.1'));
  const redlock = new Redlock(servers, { retryCount: REDLOCK_RETRIES });
  return (name, work) => redlock.using([name], REDLOCK_TTL_MS, work);
}

let lastOrder = 0;

async function run(withLock: WithLock, { callers, isShared, pauseMs, seconds }: LockRun): Promise<LockRunResult> {
  const timesMs: number[] = [];
  const [began, cpuBefore] = [performance.now(), process.cpuUsage()];
  const caller = async (): Promise<void> => {
    while (performance.now() - began < seconds * 1000) {
      const calledAt = performance.now();
      if (isShared) await withLock('shared', () => sleep(1));
      else await withLock(`orders/${++lastOrder}`, () => Promise.resolve());
      timesMs.push(performance.now() - calledAt);
      if (pauseMs > 0) await sleep(pauseMs);
    }
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const { user, system } = process.cpuUsage(cpuBefore);
  const locks = timesMs.length;
  return {
    locks,
    perSecond: (1000 * locks) / (performance.now() - began),
    p50Ms: median(timesMs),
    longestMs: timesMs.reduce((most, ms) => Math.max(most, ms)),
    callerCpuMs: (user + system) / 1000 / locks,
  };
}

const withLock = await open(JSON.parse(process.argv[2] ?? '') as LockClientOptions);
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await run(withLock, JSON.parse(line) as LockRun)));
}
process.exit(0);
