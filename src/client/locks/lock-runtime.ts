/** Acquires locks, semaphores and terms as leader, and makes their handles. */
import { durationMs } from '../../base/duration-option.ts';
import { warn } from '../../base/warning.ts';
import { messageOf } from '../../errors.ts';
import { checkType, runOptions } from '../calls/run-options.ts';
import { asText } from '../calls/loose-values.ts';
import { CALL, checkCalls } from '../calls/unknown-options.ts';
import type { ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import { acquire, whileHeld } from './acquire.ts';
import type { AcquireOptions } from './acquire-options.ts';
import type { HoldCalls } from './acquisition.ts';
import type { CampaignOptions, RepeatOptions } from './campaign-options.ts';
import { HoldHandle } from './hold.ts';
import type { Lock, LockOptions, LockSet } from './lock.ts';
import { announceLockRequest } from './lock-requests.ts';
import { acquireSet } from './lock-set.ts';
import { leadRepeatedly } from './repeated-election.ts';
import type { Term } from './term.ts';

class LockHandle extends HoldHandle implements Lock {
  release(): Promise<void> {
    return this.close();
  }
}

/** Handle of a lock with `awaitRelease: false`. */
class UnawaitedLockHandle extends LockHandle {
  #isReleasing = false;

  override close(): Promise<void> {
    if (this.#isReleasing) return Promise.resolve();
    this.#isReleasing = true;
    const { context } = this;
    const { releases } = context.holds;
    const key = this.scope + this.name;
    const own = super.close().catch((error: unknown) => {
      warn(`lock ${JSON.stringify(key)} stays until its lease ends: ${messageOf(error)}`);
    });
    // Readers and permits of one name may have several releases under way.
    const released: Promise<void> = Promise.all([releases.get(key), own]).then(() => {
      if (releases.get(key) === released) releases.delete(key);
      context.untrack(pending);
    });
    const pending = { close: () => released };
    releases.set(key, released);
    context.track(pending);
    return Promise.resolve();
  }
}

/** Last arguments of `withLock` and `withElection`. */
export type WithHold<O, H, T> = [work: (held: H) => T | Promise<T>] | [options: O, work: (held: H) => T | Promise<T>];

export function withLock<T>(
  client: { lock(name: string, options: LockOptions): Promise<Lock> },
  name: string | readonly string[],
  more: WithHold<LockOptions, never, T>,
): Promise<T> {
  const [options, work] = more.length === 1 ? [{}, more[0]] : more;
  return whileHeld(() => client.lock(name as string, options) as Promise<never>, work);
}

export function withElection<T>(
  context: ClientContext,
  election: Parameters<typeof leadRepeatedly>[1],
  more: WithHold<CampaignOptions, Term, T>,
): Promise<unknown> {
  const [options, work] = more.length === 1 ? [{}, more[0]] : more;
  return (options as Partial<RepeatOptions> | undefined)?.repeat
    ? leadRepeatedly(context, election, options as RepeatOptions, work)
    : whileHeld(() => election.campaign(options), work);
}

/** Acquires one lock, or a set of locks for a list of names. */
export function acquireLocks(
  context: ClientContext,
  names: string | readonly string[],
  options: LockOptions,
): Promise<Lock | LockSet> {
  const acquireOne = (name: string, given: LockOptions): Promise<LockHandle> =>
    acquireLock(context, name, given, undefined);
  return Array.isArray(names)
    ? acquireSet(context, (names as readonly string[]).map(asText), options, acquireOne)
    : acquireOne(asText(names as string), options);
}

export async function acquireLock(
  context: ClientContext,
  name: string,
  { mode, delay, awaitRelease, ...options }: LockOptions,
  permits: number | undefined,
): Promise<LockHandle> {
  const delayMs = delay === undefined ? undefined : durationMs('delay', delay);
  // On the node, `LockApi` (node/api/lock-api.ts) serves these calls.
  const calls: HoldCalls = {
    what: `${permits === undefined ? 'lock' : 'semaphore'} ${JSON.stringify(name)}`,
    name,
    permits,
    delayMs: delayMs ?? 0,
    acquire: (transport, request, attempt) =>
      transport.call('locks', 'acquire', [name, { ...request, mode: mode ?? undefined, permits, delayMs }], attempt),
    renew: (transport, { token }, attempt) => transport.call('locks', 'renew', [name, { token }], attempt),
    release: (transport, held, attempt) =>
      transport.call('locks', 'release', [held.name, { token: held.token }], attempt),
  };
  announceLockRequest(calls.what);
  checkType('awaitRelease', awaitRelease ?? true, 'boolean');
  // The transport refuses a name that is no text.
  const released = typeof name !== 'string' ? undefined : context.holds.releases.get(context.scope + name);
  if (released !== undefined) {
    const { timeoutMs = context.caller.options.timeoutMs, signal } = runOptions(options);
    const waitMs = durationMs('wait', options.wait ?? 0, { endless: true });
    await context.caller.waitFor(released, { timeoutMs: timeoutMs + waitMs, signal });
  }
  const isAwaited = awaitRelease !== false || (options.lease !== undefined && calls.delayMs > 0);
  return acquire(context, options, calls, isAwaited ? LockHandle : UnawaitedLockHandle);
}

/** The value of a leader is data, so a Date has the text that it has in JSON. */
function leaderValue<T>(value: T): T | string {
  const json: unknown = (value as Partial<Date> | null)?.toJSON?.();
  return typeof json === 'string' ? json : asText(value);
}

class TermHandle extends HoldHandle implements Term {
  async proclaim(value: string, options: CallOptions = {}): Promise<void> {
    this.guard();
    const { name, token } = this;
    await this.context.run('write', options, (transport, attempt) =>
      transport.call('elections', 'proclaim', [name, { token, value: leaderValue(value) }], attempt),
    );
  }

  resign(): Promise<void> {
    return this.close();
  }
}

checkCalls(TermHandle.prototype, { proclaim: [1, CALL] });

export function campaign(
  context: ClientContext,
  name: string,
  value: string | undefined,
  options: AcquireOptions,
): Promise<Term> {
  const calls: HoldCalls = {
    what: `election ${JSON.stringify(name)}`,
    name,
    delayMs: 0,
    acquire: (transport, request, attempt) =>
      transport.call('elections', 'campaign', [name, { ...request, value: leaderValue(value) ?? undefined }], attempt),
    // Renews by token, not by lease: an operator may have broken the election and kept the lease.
    renew: (transport, { token }, attempt) => transport.call('locks', 'renew', [name, { token }], attempt),
    release: (transport, held, attempt) =>
      transport.call('elections', 'resign', [held.name, { token: held.token }], attempt),
  };
  return acquire(context, options, calls, TermHandle);
}
