/**
 * Twelve instances of a service, each with a client with default options. Each holds a lock, owns
 * a part of 256 shards, and writes at random times: `node bench/hosts/service-load.ts '{…}'`.
 * Prints "ready" when the shards have settled, and a `ServiceResult` when its input ends.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/client/index.ts';
import { until } from '../process-sandbox.ts';
import type { Call } from './calls.ts';

export interface ServiceLoadOptions {
  /** Prefix of the names of keys, locks and shards. */
  readonly name: string;
  readonly endpoints: readonly string[];
  /** Secret of the cluster, for `kvorum://`. */
  readonly secret?: string;
}

export interface ServiceResult {
  readonly calls: readonly Call[];
  /** Shards that were released or acquired at least once. */
  readonly movedShards: number;
  readonly lostLocks: number;
}

const INSTANCES = 12;
const SHARDS = 256;
const PUTS_PER_SECOND = 50;
/** Time without a move after which the shards count as settled. */
const QUIET_MS = 3000;
const SETTLE_TIMEOUT_MS = 60_000;

const { name, endpoints, ...access } = JSON.parse(process.argv[2] ?? '') as ServiceLoadOptions;
const moved = new Set<number>();
let owned = 0;
let lastMoveAtMs = 0;
let lostLocks = 0;

function recordMove(shard: number, change: 1 | -1): void {
  moved.add(shard);
  owned += change;
  lastMoveAtMs = performance.now();
}

const clients = await Promise.all(
  Array.from({ length: INSTANCES }, async (_, instance) => {
    const client = connect(endpoints, access);
    const lock = await client.lock(`${name}-${instance}`);
    lock.signal.addEventListener('abort', () => lostLocks++);
    await client.shards(name).join({
      shards: SHARDS,
      onAcquire: ({ number }) => {
        recordMove(number, 1);
        return () => recordMove(number, -1);
      },
    });
    return client;
  }),
);
const hasSettled = (): boolean => owned === SHARDS && performance.now() - lastMoveAtMs > QUIET_MS;
await until('settled shards', SETTLE_TIMEOUT_MS, () => Promise.resolve(hasSettled() || null), 100);
moved.clear();
console.log('ready');

process.stdin.resume();
const pending: Promise<Call>[] = [];
let dueMs = performance.now();
while (!process.stdin.readableEnded) {
  for (const client of clients) {
    const due = (dueMs -= (Math.log(1 - Math.random()) * 1000) / PUTS_PER_SECOND);
    await sleep(Math.max(0, due - performance.now()));
    const ended = (hasFailed: boolean): Call => {
      const ms = performance.now() - due;
      return { dueAtMs: Date.now() - ms, ms, hasFailed };
    };
    pending.push(
      client.put(`${name}/${pending.length}`, 'x').then(
        () => ended(false),
        () => ended(true),
      ),
    );
  }
}
const result: ServiceResult = { calls: await Promise.all(pending), movedShards: moved.size, lostLocks };
// A pipe takes a long line in parts.
process.stdout.write(`${JSON.stringify(result)}\n`, () => process.exit(0));
