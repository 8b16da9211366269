/** Locks, read/write locks and semaphores. */
import type { Duration } from '../../base/duration-option.ts';
import type { LockInfo, LockMode } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import { asNumber, asText } from '../calls/loose-values.ts';
import { CALL, checkCalls, GUARD } from '../calls/unknown-options.ts';
import type { AcquireOptions } from './acquire-options.ts';
import type { Hold } from './hold.ts';

/** Options of `client.lock` and `client.withLock`. */
export interface LockOptions extends AcquireOptions {
  /** `read`: shared with other readers. `write`: the same as `exclusive`. Default `exclusive`. */
  readonly mode?: LockMode | undefined;
  /**
   * Lock delay: how long the cluster grants the lock to nobody after a holder was lost. It does not
   * apply after a release. Default 0, at most '1h'.
   */
  readonly delay?: Duration | undefined;
  /**
   * False: `withLock` and `release` resolve before the release is committed. This client's next
   * acquisition of the name, and its `close`, wait for the release. Other clients may find the lock
   * held a moment longer, or until its TTL ends after `process.exit()`. Ignored for a lock with
   * both `lease` and `delay`, whose lease must not end first. Default true.
   */
  readonly awaitRelease?: boolean | undefined;
}

/** Options of `client.semaphore`. */
export type SemaphoreOptions = Omit<LockOptions, 'mode'>;

/**
 * A held lock, or a held permit of a semaphore.
 *
 * @example
 * const lock = await client.lock('orders/42', { wait: '5s' });
 * try {
 *   await withFence(pool, lock, (db) => db.query('update orders set paid = true where id = 42'));
 * } finally {
 *   await lock.release();
 * }
 */
export interface Lock extends Hold {
  /** Releases the lock: the same as `close`. */
  release(): Promise<void>;
}

/**
 * Several held locks, from `client.lock` or `client.withLock` with a list of names. If one of them
 * is lost, the set is lost: the client stops renewing the others.
 *
 * @example
 * await client.withLock(['accounts/7', 'accounts/3'], { wait: '5s' }, async (locks) => {
 *   await withFence(pool, locks, (connection) => transfer(connection, 7, 3));
 * });
 */
export interface LockSet extends AsyncDisposable {
  /** Lock of each name, in the order in which the names were given. */
  readonly locks: readonly Lock[];
  /** Fencing token of each name. */
  readonly tokens: Readonly<Record<string, number>>;
  /** Aborts as soon as the signal of one of the locks does, with the same reason. */
  readonly signal: AbortSignal;
  /** Throws ERR_LOCK_LOST if one of the locks may be lost, or was released. */
  guard(): void;
  /** Returns the least `remaining()` of the locks. */
  remaining(): number;
  /** Releases all locks. May be repeated, also after the set was lost. */
  release(): Promise<void>;
  /** The same as `release`. */
  close(): Promise<void>;
}

/** Inspects and breaks locks, semaphores, elections and barriers of all clients. */
export class Locks {
  readonly #context: ClientContext;

  constructor(context: ClientContext) {
    this.#context = context;
  }

  /** Reads the holders and the queue of a lock. Both are empty if the name is not in use. */
  get(name: string, options: CallOptions = {}): Promise<LockInfo> {
    return this.#context.run('read', options, (transport, attempt) =>
      transport.call('locks', 'get', [asText(name)], attempt),
    );
  }

  /** Lists the locks in use, ordered by name: up to 1000 after the name `after`. */
  list(
    options: CallOptions & { readonly prefix?: string; readonly after?: string | undefined } = {},
  ): Promise<readonly LockInfo[]> {
    const { after = null } = options;
    const prefix = asText(options.prefix ?? '');
    return this.#context.run('read', options, (transport, attempt) => transport.lockList({ prefix, after }, attempt));
  }

  /**
   * Takes a lock away from all its holders, for operators. Its lock delay then applies, and its
   * waiters keep their positions. Resolves with the number of holders that lost it.
   *
   * `token`: only the holder with this fencing token loses the lock, if it still holds it.
   */
  async break(name: string, options: CallOptions & { readonly token?: number } = {}): Promise<number> {
    const token = asNumber(options.token) ?? undefined;
    const { broken } = await this.#context.run('write', options, (transport, attempt) =>
      token === undefined
        ? transport.call('locks', 'break', [asText(name)], attempt)
        : transport.call('locks', 'breakHolder', [asText(name), { token }], attempt),
    );
    return broken;
  }
}

checkCalls(Locks.prototype, {
  get: [1, CALL],
  list: [0, { ...CALL, prefix: GUARD, after: 1 }],
  break: [1, { ...CALL, token: GUARD }],
});
