/**
 * Takes several locks in one call.
 *
 * If one caller takes `a` and then `b`, and another takes `b` and then `a`, each may wait for the
 * other for ever. So every caller takes its names in sorted order. It then waits only for a name
 * above all that it holds, and no cycle of waits can form.
 */
import { MAX_WAIT_MS } from '../../api/client-limits.ts';
import { durationMs } from '../../base/duration-option.ts';
import { onceOf } from '../calls/run-options.ts';
import { invalidOption } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import { HoldHandle } from './hold.ts';
import type { Lock, LockOptions, LockSet } from './lock.ts';

/** As many as a transaction has conditions, so that one transaction can check all tokens. */
const MAX_NAMES = 128;

type HeldLock = HoldHandle & Lock;

/** Acquires all names by `acquireOne`, or none: it releases the earlier locks if one fails. */
export async function acquireSet(
  context: ClientContext,
  given: readonly string[],
  options: LockOptions,
  acquireOne: (name: string, options: LockOptions) => Promise<HeldLock>,
): Promise<LockSet> {
  const names = [...given];
  const sorted = [...new Set(names)].toSorted();
  if (sorted.length === 0 || sorted.length > MAX_NAMES || sorted.some((name) => typeof name !== 'string')) {
    throw invalidOption('names', `must be a list of 1 to ${MAX_NAMES} strings`);
  }
  const { signal } = options;
  const once = onceOf(options.once);
  const waitMs = durationMs('wait', options.wait ?? 0, { endless: true });
  const timeoutMs = durationMs('timeout', options.timeout ?? context.caller.options.timeoutMs);
  const until = context.now() + waitMs;
  const held = new Map<string, HeldLock>();
  // Ends the wait for the next lock if the caller aborts, or an earlier lock is lost.
  const stop = new AbortController();
  const onAbort = (): void => stop.abort(signal!.reason);
  signal?.throwIfAborted();
  signal?.addEventListener('abort', onAbort);
  try {
    for (const [at, name] of sorted.entries()) {
      const leftMs = Math.round(until - context.now());
      const lock = await acquireOne(name, {
        ...options,
        signal: stop.signal,
        // Never 0 for a wait: a repetition with the same idempotency key must be the same command.
        wait: waitMs === 0 ? 0 : Math.max(1, leftMs),
        timeout: Math.max(1, timeoutMs + Math.min(0, leftMs)),
        once: typeof once === 'object' ? { key: `${once.key}:name${at}` } : once,
      });
      held.set(name, lock);
      lock.guard();
      lock.signal.addEventListener('abort', () => stop.abort(lock.signal.reason));
    }
    for (const lock of held.values()) lock.guard();
    return new LockSetHandle(names.map((name) => held.get(name)!));
  } catch (error) {
    // The first error matters more than that of a release: the lock ends with its lease.
    await Promise.allSettled([...held.values()].map((lock) => lock.close()));
    const isOutage = [...held.values()].some((lock) => HoldHandle.hasExpiredWith(lock, error));
    if (!isOutage || options.lease !== undefined || until - context.now() <= MAX_WAIT_MS) throw error;
  } finally {
    signal?.removeEventListener('abort', onAbort);
  }
  // A long wait outlasts an outage. Its idempotency key names grants that have ended.
  return acquireSet(
    context,
    names,
    { ...options, once: undefined, wait: Math.round(until - context.now()) },
    acquireOne,
  );
}

export class LockSetHandle implements LockSet {
  readonly locks: readonly Lock[];
  readonly tokens: Readonly<Record<string, number>>;
  readonly #controller = new AbortController();

  constructor(locks: readonly HeldLock[]) {
    this.locks = Object.freeze(locks);
    this.tokens = Object.fromEntries(locks.map(({ name, token }) => [name, token]));
    const distinct = [...new Set(locks)];
    HoldHandle.link(distinct);
    for (const { signal } of distinct) {
      if (signal.aborted) this.#controller.abort(signal.reason);
      signal.addEventListener('abort', () => this.#controller.abort(signal.reason));
    }
  }

  get signal(): AbortSignal {
    // Makes each lock read the clock.
    this.remaining();
    return this.#controller.signal;
  }

  guard(): void {
    this.signal.throwIfAborted();
  }

  remaining(): number {
    return Math.min(...this.locks.map((lock) => lock.remaining()));
  }

  async close(): Promise<void> {
    const closed = this.locks.map((lock) => lock.close());
    await Promise.allSettled(closed);
    await Promise.all(closed);
  }

  release(): Promise<void> {
    return this.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
