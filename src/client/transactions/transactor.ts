/**
 * Transactor runs the transactions of one client, and lets those that conflict share a commit.
 *
 * Suppose that 64 callers buy the same item. If each sent its own commit, one would succeed and 63
 * would run again. So a transaction that has read a key which a commit of this client is writing
 * waits for that commit. The waiting transactions then form a group: they run again one after
 * another, each on the writes of those before it, and are committed together.
 *
 * A function in a group may throw "sold out" because of a write that is never committed. So no
 * caller gets an outcome, not even its own error, before the commit of its group has succeeded.
 * Only a group without writes needs no commit. Invariant: the revision of its snapshot was chosen
 * after each of its calls began.
 */
import { MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import { reasonOf, sleep, type ClientEnvironment } from '../../base/environment.ts';
import { isTransient, withOutcome } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { Calls } from '../calls/caller.ts';
import { Attempt, type Outcome, type TransactionRequest } from './attempt.ts';
import { Commit, type Conflict } from './commit.ts';
import { Snapshot } from './snapshot.ts';

/** Limits on the calls that wait for one group, and on all calls. A flooded key leaves room. */
const MAX_WAITING = 10_000;
const MAX_CALLS = 100_000;
/** Limit on the calls of a group, whose functions run without a break for other work. */
const MAX_GROUP = 256;
/**
 * A function that takes longer, without its reads, is slow. It gets a group of its own, so that it
 * delays only the calls that conflict with it. A group also begins no function after this time.
 */
const SLOW_MS = 50;
/** Conflicts after which a group backs off. Until then it retries with the keys of the response. */
const CONFLICTS_IN_A_ROW = 3;
/** Longest back-off, as a multiple of the duration of the last commit, and in all. */
const BACKOFF_COMMITS = 4;
const MAX_BACKOFF_MS = 500;
/** Time after a conflict for which a key counts as contended. */
const CONTENDED_MS = 2000;
const MAX_CONTENDED = 1000;
/** Share of its commits after which a busy key without known contention is left to others. */
const YIELD_SHARE = 1 / 32;

export interface TransactionCall extends TransactionRequest {
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

interface Call extends TransactionCall {
  readonly deadline: number;
  /** Last attempt that has ended. It predicts the keys of the next one. */
  last: Attempt | null;
  /** Keys and ranges that the last attempt has read and written. */
  footprint: { readonly reads: readonly string[]; readonly writes: readonly string[] };
  /** The last attempt is part of a commit that has no outcome yet. */
  isTaken: boolean;
  isAnswered: boolean;
  conflicts: number;
  /** Key or prefix for which the call has waited, or had a conflict. */
  contended: string | undefined;
  /** All keys and prefixes for which it has waited. */
  readonly awaited: Set<string>;
  /** Largest group of this call. Halving it finds the call for which a commit was refused. */
  maxGroup: number;
  answer(outcome: Outcome): void;
}

interface Group {
  readonly isSlow: boolean;
  /** Calls of the next commit. */
  calls: Call[];
  /** Keys and ranges of these calls. Null when no further call can join. */
  names: Set<string> | null;
  readonly waiting: Call[];
  readonly claims: [Map<string, Group>, string][];
}

export class Transactor {
  readonly #caller: Calls;
  readonly #environment: ClientEnvironment;
  /** Groups by the keys and ranges that they write, and slow groups by those that they read. */
  readonly #writers = new Map<string, Group>();
  readonly #slowReaders = new Map<string, Group>();
  /** Keys and ranges of the last conflicts, the oldest first, with the end of their contention. */
  readonly #contended = new Map<string, number>();
  /** Snapshot of the first attempts that begin now. */
  #snapshot: Snapshot | null = null;
  #count = 0;

  constructor(caller: Calls) {
    this.#caller = caller;
    this.#environment = caller.environment;
  }

  run(request: TransactionCall): Promise<unknown> {
    const { signal, timeoutMs } = request;
    signal?.throwIfAborted();
    if (this.#count >= MAX_CALLS) throw overloaded(`${MAX_CALLS} transactions of this client are open`, MAX_CALLS);
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const call: Call = {
      ...request,
      deadline: this.#environment.now() + timeoutMs,
      last: null,
      footprint: { reads: [], writes: [] },
      isTaken: false,
      isAnswered: false,
      conflicts: 0,
      contended: undefined,
      awaited: new Set(),
      maxGroup: MAX_GROUP,
      answer: (outcome) => {
        if (call.isAnswered) return;
        call.isAnswered = true;
        this.#count--;
        cancel();
        signal?.removeEventListener('abort', onAbort);
        if ('value' in outcome) resolve(outcome.value);
        else reject(outcome.error);
      },
    };
    const onAbort = (): void => dropIfAborted(call);
    const cancel = this.#environment.after(timeoutMs, () => call.answer({ error: tooLate(call) }));
    signal?.addEventListener('abort', onAbort);
    this.#count++;
    void this.#begin(call);
    return promise;
  }

  /** Makes the first attempt, which shows the keys of a call. Never rejects. */
  async #begin(call: Call): Promise<void> {
    const attempt = new Attempt(this.#environment, call, () => {
      if (this.#snapshot?.isOpen !== true) this.#snapshot = new Snapshot(this.#caller);
      this.#snapshot.extendTo(call.deadline);
      return this.#snapshot;
    });
    await runAttempt(call, attempt);
    if (call.isAnswered) return;
    if (attempt.isObsolete) return this.#dispatch([call]);
    if (attempt.writes.size === 0) return answerCommitted(call, null);
    const [blocker, other] = this.#blockersOf(call);
    if (blocker === undefined) {
      call.isTaken = true;
      this.#open(call, attempt);
    } else if (other === undefined && admits(blocker, call)) this.#add(blocker, call);
    else if (blocker.waiting.length < MAX_WAITING) blocker.waiting.push(call);
    else {
      const problem = `${MAX_WAITING} transactions are waiting for ${JSON.stringify(call.contended)}`;
      call.answer({ error: overloaded(problem, MAX_WAITING) });
    }
  }

  /** Puts calls that must run again into groups, or behind the groups that they conflict with. */
  #dispatch(calls: readonly Call[]): void {
    let shared: Group | undefined;
    for (const call of calls) {
      if (call.isAnswered) continue;
      const blocker = this.#blockersOf(call).find((group) => group !== shared || !admits(group, call));
      if (blocker !== undefined) this.#waitAgain(call, blocker);
      else if (shared !== undefined && admits(shared, call)) this.#add(shared, call);
      else if (isSlow(call)) this.#open(call);
      else shared = this.#open(call);
    }
  }

  /**
   * A call that needs two busy keys would be passed between their groups without end, because each
   * key is claimed again at once. So later calls for either key queue behind it.
   */
  #waitAgain(call: Call, blocker: Group): void {
    blocker.waiting.push(call);
    if (blocker.isSlow) return;
    for (const name of call.awaited) {
      const holder = this.#writers.get(name);
      if (holder === blocker || holder?.isSlow === true) continue;
      this.#writers.set(name, blocker);
      blocker.claims.push([this.#writers, name]);
    }
  }

  /** Returns the groups that write what a call reads, and the slow ones that read its writes. */
  #blockersOf(call: Call): Group[] {
    const groups: Group[] = [];
    const { reads, writes } = call.footprint;
    for (const [claims, names] of [
      [this.#writers, reads],
      [this.#slowReaders, writes],
    ] as const) {
      for (const name of names) {
        const group = claims.get(name);
        if (group === undefined) continue;
        call.awaited.add(name);
        if (!groups.includes(group) && groups.push(group) === 1) call.contended = name;
      }
    }
    return groups;
  }

  /** `first`: attempt of the call that can be committed as it is. */
  #open(call: Call, first?: Attempt): Group {
    const group: Group = {
      isSlow: isSlow(call),
      calls: [],
      names: isSlow(call) ? null : new Set(),
      waiting: [],
      claims: [],
    };
    this.#add(group, call);
    void this.#serve(group, first);
    return group;
  }

  #add(group: Group, call: Call): void {
    group.calls.push(call);
    for (const name of namesOf(call)) group.names?.add(name);
    this.#claim(group, call);
  }

  #claim(group: Group, call: Call): void {
    const claim = (claims: Map<string, Group>, name: string): void => {
      if (claims.has(name)) return;
      claims.set(name, group);
      group.claims.push([claims, name]);
    };
    for (const name of call.footprint.writes) claim(this.#writers, name);
    if (isSlow(call)) for (const name of call.footprint.reads) claim(this.#slowReaders, name);
  }

  /** Commits a group, and dispatches the calls that are left. Never rejects. */
  async #serve(group: Group, first?: Attempt): Promise<void> {
    // Calls that have shared a snapshot end their first attempts together, and can still join.
    await Promise.resolve();
    group.names = null;
    let snapshot: Snapshot | null = first?.snapshot ?? new Snapshot(this.#caller);
    for (let kept = first; snapshot !== null; kept = undefined) {
      snapshot = await this.#commit(group, await this.#execute(group, snapshot, kept));
    }
    for (const [claims, name] of group.claims) if (claims.get(name) === group) claims.delete(name);
    this.#dispatch([...group.calls, ...group.waiting]);
  }

  /** Runs the functions of a group. Calls that do not fit into the commit wait for the next one. */
  async #execute(group: Group, snapshot: Snapshot, first?: Attempt): Promise<Commit> {
    const commit = new Commit(this.#caller, snapshot);
    const calls = group.calls;
    group.calls = calls.splice(0, first === undefined ? 0 : 1);
    if (first !== undefined) commit.add(first);
    if (calls.length === 0) return commit;
    await prefetch(snapshot, calls);
    const endsAt = this.#environment.now() + SLOW_MS;
    for (let call = calls.shift(); call !== undefined; call = calls.shift()) {
      if (call.isAnswered) continue;
      const attempt = new Attempt(this.#environment, call, () => snapshot, commit.writes);
      if (!(await this.#runUnlessSlow(call, attempt))) break;
      if (call.isAnswered) continue;
      if (attempt.isObsolete || !commit.add(attempt)) {
        calls.unshift(call);
        break;
      }
      call.isTaken = true;
      group.calls.push(call);
      this.#claim(group, call);
      if (this.#environment.now() >= endsAt) break;
    }
    group.waiting.unshift(...calls);
    return commit;
  }

  /**
   * Resolves with false if the function takes much longer than before. Its group then goes on
   * without it, and the call is dispatched again when the function has ended.
   */
  #runUnlessSlow(call: Call, attempt: Attempt): Promise<boolean> {
    const limitMs = SLOW_MS + 2 * call.last!.ownMs;
    return new Promise((resolve) => {
      let isLeft = false;
      const look = (): void => {
        isLeft = attempt.ownMs >= limitMs;
        if (isLeft) resolve(false);
        else cancel = this.#environment.after(SLOW_MS, look);
      };
      let cancel = this.#environment.after(limitMs, look);
      void runAttempt(call, attempt).then(() => {
        cancel();
        if (isLeft) this.#dispatch([call]);
        else resolve(true);
      });
    });
  }

  /** Answers the calls of a group, or puts them back. Returns a snapshot for an immediate retry. */
  async #commit(group: Group, commit: Commit): Promise<Snapshot | null> {
    const { calls } = group;
    const sentAt = this.#environment.now();
    const conflicts = Math.max(0, ...calls.map((call) => call.conflicts)) + 1;
    // A shared request lasts as long as its most patient caller.
    const timeoutMs = Math.max(1, ...calls.map(({ deadline }) => deadline - sentAt));
    try {
      const conflict =
        commit.writes.size === 0 ? null : await commit.send(timeoutMs, conflicts > 1 || calls.length > 1);
      if (conflict === null) {
        for (const call of calls) answerCommitted(call, commit.revision);
        if (commit.writes.size > 0 && this.#mustYield(group)) await this.#backOff(sentAt);
        return null;
      }
      const { snapshot, changed } = conflict;
      for (const name of changed) this.#noteContended(name);
      for (const call of calls) {
        call.conflicts = conflicts;
        call.contended = call.footprint.reads.find((name) => changed.has(name)) ?? call.contended;
        putBack(call);
      }
      if (conflicts % CONFLICTS_IN_A_ROW !== 0 || splitOffLosers(group, conflict)) return snapshot;
      await this.#backOff(sentAt);
    } catch (error) {
      const isKnown = KvorumError.is(error);
      const isRefusal = isKnown && error.outcome === 'none' && !isTransient(error);
      for (const call of calls) {
        if (isRefusal && calls.length > 1) {
          call.maxGroup = calls.length >> 1;
          putBack(call);
        } else call.answer({ error: isKnown && !mayHaveEffect(call) ? withOutcome(error, 'none') : error });
      }
    }
    return null;
  }

  /**
   * A client that commits to a key without a break always has the newest value, so a client that
   * is further from the leader would never win. Therefore the winner backs off too. It learns of
   * other clients only when it loses, so it sometimes backs off without knowing any.
   */
  #mustYield({ claims, calls, waiting }: Group): boolean {
    const now = this.#environment.now();
    if (claims.some(([, name]) => now < (this.#contended.get(name) ?? now))) return true;
    return calls.length + waiting.length > 1 && this.#environment.random() < YIELD_SHARE;
  }

  #noteContended(name: string): void {
    this.#contended.delete(name);
    this.#contended.set(name, this.#environment.now() + CONTENDED_MS);
    if (this.#contended.size > MAX_CONTENDED) this.#contended.delete(this.#contended.keys().next().value!);
  }

  #backOff(sentAt: number): Promise<void> {
    const environment = this.#environment;
    const longestMs = Math.min(MAX_BACKOFF_MS, BACKOFF_COMMITS * Math.max(1, environment.now() - sentAt));
    return sleep(environment, environment.random() * longestMs);
  }
}

async function runAttempt(call: Call, attempt: Attempt): Promise<void> {
  await attempt.run();
  const written = [...attempt.writes.keys()];
  const prefixes = [...attempt.prefixes];
  const changed = prefixes.filter((prefix) => written.some((key) => key.startsWith(prefix)));
  call.last = attempt;
  call.footprint = { reads: [...attempt.reads, ...prefixes], writes: [...written, ...changed] };
}

/** Reads the keys of the last attempts together, instead of one function after another. */
async function prefetch(snapshot: Snapshot, calls: readonly Call[]): Promise<void> {
  const reads: Promise<unknown>[] = [];
  for (const { last, deadline } of calls) {
    snapshot.extendTo(deadline);
    // The first request has room for the keys that were only written, whose leases may matter.
    for (const key of snapshot.revision === null ? last!.keys : last!.reads) reads.push(snapshot.get(key));
    for (const prefix of last!.prefixes) reads.push(snapshot.list(prefix));
  }
  // A read that has failed fails the attempt that needs it.
  await Promise.allSettled(reads);
}

function namesOf({ last }: Call): string[] {
  return [...last!.keys, ...last!.prefixes];
}

function isSlow({ last }: Call): boolean {
  return last!.ownMs >= SLOW_MS;
}

function admits({ names, calls }: Group, call: Call): boolean {
  if (names === null || isSlow(call) || calls.length >= Math.min(call.maxGroup, calls[0]!.maxGroup)) return false;
  return names.size + namesOf(call).filter((name) => !names.has(name)).length <= MAX_TXN_OPERATIONS;
}

/**
 * Keeps calls that lose again and again from failing the others of their group. Returns true if the
 * group now has only calls that have read nothing that was changed.
 */
function splitOffLosers(group: Group, { snapshot, changed }: Conflict): boolean {
  const { calls } = group;
  if (snapshot === null) {
    // The losers are unknown, so smaller groups take turns.
    for (const call of calls) call.maxGroup = Math.max(1, calls.length >> 1);
    group.waiting.push(...calls.splice(0).toReversed());
    return false;
  }
  const others = calls.filter(({ footprint }) => !footprint.reads.some((name) => changed.has(name)));
  if (others.length === 0 || others.length === calls.length) return false;
  group.waiting.unshift(...calls.filter((call) => !others.includes(call)));
  group.calls = others;
  for (const call of others) call.conflicts = 0;
  return true;
}

/** A repetition has no writes, but the call that it repeats may be in the same commit. */
function mayHaveEffect({ last, record }: Call): boolean {
  return last!.writes.size > 0 || record !== null;
}

function answerCommitted(call: Call, revision: number | null): void {
  call.last!.committed(revision);
  const { outcome, commitTasks } = call.last!;
  call.answer(outcome);
  for (const task of commitTasks) void Promise.resolve().then(task);
}

function putBack(call: Call): void {
  call.isTaken = false;
  dropIfAborted(call);
}

/** A taken call waits for its outcome, so that the reason of a signal always means "no effect". */
function dropIfAborted(call: Call): void {
  if (call.signal?.aborted === true && !call.isTaken) call.answer({ error: reasonOf(call.signal) });
}

function tooLate(call: Call): KvorumError {
  const { timeoutMs, isTaken, contended, conflicts } = call;
  const reason = conflicts > 0 ? `it had ${conflicts} conflicts with other writers of` : 'it has waited for';
  const where = contended === undefined ? '' : `: ${reason} ${JSON.stringify(contended)}`;
  return new KvorumError('ERR_TIMEOUT', `the transaction has not ended within ${timeoutMs} ms${where}`, {
    outcome: isTaken && mayHaveEffect(call) ? 'unknown' : 'none',
    details: contended === undefined ? {} : { key: contended },
  });
}

function overloaded(problem: string, limit: number): KvorumError {
  return new KvorumError('ERR_OVERLOADED', `${problem}: try again later`, { details: { limit } });
}
