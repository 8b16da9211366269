/**
 * One guarded section of one holder, with the client library: acquires a lock, writes to the
 * guarded resource, and releases the lock. Some sections are paused in the middle for longer than
 * the lease of the lock. Careful holders then call `guard()` again before they continue; careless
 * ones write at once.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { KvorumError, type Client, type Lock } from '../../../../src/client/index.ts';
import type { Operation } from '../../../../src/checker/index.ts';
import { writeTo } from './guarded-resource.ts';

export interface SectionTask {
  readonly lock: string;
  /** URL of the guarded resource. */
  readonly resource: string;
  readonly holder: string;
  readonly ttlMs: number;
  readonly waitMs: number;
  /** Time after which the holder stops waiting; null: never. */
  readonly abortAfterMs: number | null;
  /** True: the lock uses the holder's own lease instead of a new one. */
  readonly ownLease: boolean;
  readonly writes: number;
  readonly betweenMs: number;
  /** Calls `guard()` before each write. */
  readonly careful: boolean;
  /** Length of the pause between `guard()` and the write; 0: none. */
  readonly pauseMs: number;
}

/** The recorder adds `client` and `key`. */
export interface SectionOperation extends Omit<Operation, 'client' | 'key'> {
  /**
   * The node answered that the wait is over. So the caller does not hold the lock, but it may have
   * got and lost it without hearing of that.
   */
  readonly waited?: true;
}

export interface SectionReport {
  readonly operations: readonly SectionOperation[];
  readonly acquired: boolean;
  /** Number of writes that were not made because `guard()` threw. */
  readonly prevented: number;
  /** `guard()` threw in a section without a pause: the lease could not be renewed. */
  readonly lost: boolean;
  /** Descriptions of broken rules. */
  readonly wrong: readonly string[];
}

export interface SectionContext {
  /** Clock of the histories. */
  nowUs(): number;
  /** Pauses this process, or at least its event loop. */
  pause(ms: number): Promise<void>;
}

/** Error codes of a lock that was granted, or may have been, and lost again. */
const LET_IN: ReadonlySet<string> = new Set(['ERR_LOCK_LOST', 'ERR_LEASE_NOT_FOUND']);

/** Error codes of a lock that was not granted. */
const NOT_GOT: ReadonlySet<string> = new Set([
  'ERR_LOCK_LOST',
  'ERR_LEASE_NOT_FOUND',
  'ERR_TIMEOUT',
  'ERR_UNAVAILABLE',
  'ERR_NO_LEADER',
  'ERR_OVERLOADED',
  'ERR_CLOSED',
  'ERR_SESSION_EXPIRED',
  'ERR_REQUEST_TIMEOUT',
  'ERR_STORE_POISONED',
  'ERR_CORRUPT',
]);

export async function playSection(client: Client, task: SectionTask, context: SectionContext): Promise<SectionReport> {
  const operations: SectionOperation[] = [];
  const wrong: string[] = [];
  const begun = await acquire(client, task, context, operations, wrong);
  if (begun === null) return { operations, acquired: false, prevented: 0, lost: false, wrong };
  const { lock } = begun;
  const middle = Math.floor(task.writes / 2);
  let [prevented, lost] = [0, false];
  for (let write = 0; write < task.writes; write++) {
    const isPaused = write === middle && task.pauseMs > 0;
    if (task.careful && !looked(lock, context, operations)) {
      prevented = 1;
      lost = true;
      break;
    }
    if (isPaused) {
      await context.pause(task.pauseMs);
      const held = looked(lock, context, operations);
      if (held && task.pauseMs > task.ttlMs) {
        wrong.push(`guard() of token ${lock.token} passed after a pause of ${task.pauseMs} ms, TTL ${task.ttlMs} ms`);
      }
      if (!held && !lock.signal.aborted)
        wrong.push(`guard() of token ${lock.token} threw, and its signal is not aborted`);
      if (!held && task.careful) {
        prevented = 1;
        break;
      }
    }
    const call = context.nowUs();
    const output = await writeTo(task.resource, task.lock, lock.token, task.holder);
    const returned = output === null ? null : context.nowUs();
    operations.push({ op: 'write', input: lock.token, output, call, return: returned });
    // The cluster has reported the loss of the lock.
    if (output === false) break;
    await delay(task.betweenMs);
  }
  await begun.end();
  return { operations, acquired: true, prevented, lost, wrong };
}

/** A successful `guard()` means that the lock is held at this moment, like `query` in the model. */
function looked(lock: Lock, { nowUs }: SectionContext, operations: SectionOperation[]): boolean {
  const call = nowUs();
  try {
    lock.guard();
  } catch {
    return false;
  }
  operations.push({ op: 'query', input: null, output: lock.token, call, return: nowUs() });
  return true;
}

async function acquire(
  client: Client,
  task: SectionTask,
  { nowUs }: SectionContext,
  operations: SectionOperation[],
  wrong: string[],
): Promise<{ readonly lock: Lock; end(): Promise<void> } | null> {
  const ttl = task.ttlMs;
  const lease = task.ownLease ? await client.lease({ ttl }).catch(() => null) : null;
  if (task.ownLease && lease === null) return null;
  const abort = new AbortController();
  const timer = task.abortAfterMs === null ? null : setTimeout(() => abort.abort(), task.abortAfterMs);
  const call = nowUs();
  try {
    const lock = await client.lock(task.lock, {
      ...(lease === null ? { ttl } : { lease }),
      wait: task.waitMs,
      owner: task.holder,
      signal: abort.signal,
    });
    operations.push({ op: 'acquire', input: null, output: lock.token, call, return: nowUs() });
    const end = async (): Promise<void> => {
      await lock.release();
      await lease?.close();
    };
    return { lock, end };
  } catch (error) {
    const held = KvorumError.is(error, 'ERR_LOCK_HELD');
    if (!held && !abort.signal.aborted && !(KvorumError.is(error) && NOT_GOT.has(error.code))) {
      wrong.push(`${task.lock} could not be acquired: ${String(error)}`);
    }
    const certain = KvorumError.is(error) && error.outcome === 'none' && !LET_IN.has(error.code);
    operations.push({
      op: 'acquire',
      input: null,
      output: null,
      call,
      return: held && task.waitMs === 0 ? nowUs() : null,
      ...(held && task.waitMs > 0 ? { waited: true } : {}),
      ...(certain && !held ? { fail: true } : {}),
    });
    await lease?.close().catch(() => undefined);
    return null;
  } finally {
    if (timer !== null) clearTimeout(timer);
  }
}
