/** Calls for locks, read/write locks and semaphores. */
import { MAX_LOCK_DELAY_MS, MAX_PAGE, MAX_PERMITS } from '../../api/limits.ts';
import { invalid, KvorumError } from '../../errors.ts';
import type { Holder, HolderRef } from '../../lock/types.ts';
import { runAs } from '../platform/caller.ts';
import { VisibleDetails } from './access/visible-details.ts';
import { checkCount, checkLeaseId, checkMs, checkName, checkTimeout, decodeOwner } from './argument-checks.ts';
import { typed, written } from './command-results.ts';
import { principalOfLease } from './lease-api.ts';
import type { LockAcquirer } from './lock-acquirer.ts';
import type {
  HolderOf,
  LockAnswer,
  LockInfo,
  LockOptions,
  Locks,
  MutationOptions,
  Written,
} from '../../api/coordination.ts';
import type { Renewals } from './renewals.ts';
import type { CallOptions, StateOptions } from '../../api/calls.ts';
import type { RequestHandler } from './request-handler.ts';

/**
 * A renewal waits for its read for this part of the TTL or of its time-out. Asking the leader takes
 * a log entry for each lock, so it is left until the holder is in some danger.
 */
const READ_PART = 0.15;

export class LockApi implements Locks {
  readonly #calls: RequestHandler;
  readonly #acquisition: LockAcquirer;
  readonly #renewals: Renewals;

  constructor(calls: RequestHandler, acquisition: LockAcquirer, renewals: Renewals) {
    this.#calls = calls;
    this.#acquisition = acquisition;
    this.#renewals = renewals;
  }

  async acquire(name: string, options: LockOptions = {}): Promise<LockAnswer> {
    const { mode = 'exclusive', permits } = options;
    if (mode !== 'exclusive' && mode !== 'read' && mode !== 'write') {
      throw invalid(`mode must be exclusive, read or write, not ${String(mode)}`);
    }
    if (permits !== undefined && mode !== 'exclusive') throw invalid('a semaphore has no mode');
    return this.#acquisition.acquire(
      name,
      {
        kind: permits === undefined ? 'lock' : 'semaphore',
        mode: mode === 'read' ? 'read' : 'write',
        limit: permits === undefined ? 1 : checkCount('permits', permits, 1, MAX_PERMITS),
        delayMs: Math.round(checkMs('delayMs', options.delayMs, 0, MAX_LOCK_DELAY_MS, 0)),
        value: null,
      },
      options,
    );
  }

  async renew(given: string, holder: HolderOf, options: CallOptions = {}): Promise<{ readonly ttlMs: number }> {
    const name = checkName(given);
    const wanted = checkHolder(holder);
    const timeoutMs = checkTimeout(options.timeoutMs);
    const renew = async (lease: string): Promise<number | null> => {
      this.#calls.checkLeaseOwner(lease);
      return await this.#renewals.renew(lease, timeoutMs);
    };
    // The renewal does not wait for the read below, which waits for all entries before it. If an
    // outdated policy refuses it, it is repeated in the confirmed state.
    const known = this.#calls.machine.coordinator.locks.holder(name, wanted);
    const early = known === undefined ? null : renew(known.lease).catch((error: unknown) => error as Error);
    // A lease may outlive its hold on this lock, and this node may lag.
    const read = this.#calls.confirm(options);
    if (known !== undefined && (await this.#isHeldBefore(read, name, known, timeoutMs))) {
      const ttlMs = await early;
      if (typeof ttlMs === 'number') return { ttlMs };
    }
    await read;
    const found = this.#calls.machine.coordinator.locks.holder(name, wanted);
    if (found === undefined) throw lost(name);
    this.#calls.checkLeaseOwner(found.lease);
    const outcome = found.lease === known?.lease ? await early : undefined;
    if (outcome instanceof Error && !KvorumError.is(outcome, 'ERR_FORBIDDEN')) throw outcome;
    const ttlMs = outcome === undefined || outcome instanceof Error ? await renew(found.lease) : outcome;
    if (ttlMs === null) throw lost(name);
    return { ttlMs };
  }

  /**
   * Asks the leader whether a grant still holds, if `read` takes long: this node may lag by more
   * than the TTL. Resolves with false as soon as the read is done, or if the answer is no.
   */
  #isHeldBefore(read: Promise<void>, name: string, holder: Holder, timeoutMs: number): Promise<boolean> {
    const { lease, waitId, token } = holder;
    const { ttlMs } = this.#calls.machine.coordinator.leases.recordOf(lease)!;
    return new Promise((resolve) => {
      // After any failure, the outcome of the read is that of the call.
      const leaveToRead = (): void => resolve(false);
      const stop = this.#calls.env.after(READ_PART * Math.min(ttlMs, timeoutMs), () => {
        // Cancelling a wait that was granted changes nothing, and returns the token if it is valid.
        runAs(null, () => this.#calls.propose({ type: 'lockCancel', name, lease, waitId }, { timeoutMs }))
          .then((result) => resolve(typed(result, 'lock').token === token))
          .catch(leaveToRead);
      });
      void read.then(leaveToRead, leaveToRead).then(stop);
    });
  }

  async release(
    given: string,
    holder: HolderOf,
    options: MutationOptions = {},
  ): Promise<Written & { readonly released: boolean }> {
    const name = checkName(given);
    const wanted = checkHolder(holder);
    const operation = { type: 'lockRelease', name, kind: 'lock', holder: wanted } as const;
    const result = typed(await this.#calls.propose(operation, options), 'count');
    if (result.count > 0 && 'token' in wanted) this.#acquisition.noteRelease(wanted.token);
    return { ...written(result), released: result.count > 0 };
  }

  async get(given: string, options: StateOptions = {}): Promise<LockInfo> {
    const name = checkName(given);
    await this.#calls.confirm(options);
    return this.#info(name);
  }

  async list(
    options: StateOptions & { readonly prefix?: string; readonly after?: string } = {},
  ): Promise<readonly LockInfo[]> {
    const { prefix = '', after } = options;
    await this.#calls.confirm(options);
    const { access, coordinator } = this.#calls.machine;
    const visible = VisibleDetails.by(access);
    return coordinator.locks.names(prefix, after ?? null, MAX_PAGE).map((name) => {
      const info = this.#info(name);
      return visible.hasOwnersOf(name) ? info : withoutOwners(info);
    });
  }

  async break(given: string, options: MutationOptions = {}): Promise<Written & { readonly broken: number }> {
    const name = checkName(given);
    const result = typed(await this.#calls.propose({ type: 'lockBreak', name }, options), 'count');
    return { ...written(result), broken: result.count };
  }

  async breakHolder(
    given: string,
    holder: { readonly token: number },
    options: MutationOptions = {},
  ): Promise<Written & { readonly broken: number }> {
    const name = checkName(given);
    const operation = { type: 'lockBreakHolder', name, token: checkCount('token', holder.token, 1) } as const;
    const result = typed(await this.#calls.propose(operation, options), 'count');
    return { ...written(result), broken: result.count };
  }

  #info(name: string): LockInfo {
    const { machine } = this.#calls;
    const { locks } = machine.coordinator;
    const record = locks.get(name);
    if (record === undefined) return { name, kind: 'lock', limit: 1, holders: [], queue: [] };
    const { kind, limit, holders } = record;
    return {
      name,
      kind,
      limit,
      holders: holders.map(({ token, lease, mode, owner, since }) => {
        return { token, lease, mode, owner: decodeOwner(owner), ...principalOfLease(lease, machine), since };
      }),
      queue: locks
        .queue(name)
        .slice(0, MAX_PAGE)
        .map(({ lease, mode, owner }) => ({
          lease,
          mode,
          owner: decodeOwner(owner),
          ...principalOfLease(lease, machine),
        })),
    };
  }
}

function withoutOwners({ holders, queue, ...info }: LockInfo): LockInfo {
  const hide = <T extends object>(one: T): T & { readonly owner: null } => ({ ...one, owner: null });
  return { ...info, holders: holders.map(hide), queue: queue.map(hide) };
}

export function checkHolder(holder: HolderOf): HolderRef {
  if ('lease' in holder) return { lease: checkLeaseId(holder.lease) };
  return { token: checkCount('token', holder.token, 1) };
}

export function lost(name: string): KvorumError {
  return new KvorumError('ERR_LOCK_LOST', `${name} is not held by this holder (any more)`);
}
