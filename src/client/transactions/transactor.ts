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
 * linearizably, after each of its calls began.
 *
 * A first attempt reads a local snapshot, because its commit checks all its reads anyway. So an
 * order takes one round trip between members. An attempt that has no commit, because it only reads
 * or throws, is confirmed by one linearizable read instead (ADR 0114).
 *
 * Additions do not conflict with each other, so they do not wait for each other. Additions that are
 * ready together share a commit, and their functions need not run again.
 *
 * `LoserProtection` decides when writers wait for a call that keeps losing against them.
 */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { sleep, type ClientEnvironment } from '../../base/environment.ts';
import { isTransient, withOutcome } from '../../base/retry.ts';
import { invariant, KvorumError } from '../../errors.ts';
import type { Calls } from '../calls/caller.ts';
import { dropIfAborted, markTaken, MAX_CALLS, MAX_CALLS_OF_KEY, putBack } from '../calls/sharing-call.ts';
import { Attempt } from './attempt.ts';
import {
  changedName,
  CONFLICTS_IN_A_ROW,
  isSlow,
  SLOW_MS,
  type Call,
  type Group,
  type TransactionCall,
} from './call-group.ts';
import { Intents } from './intents.ts';
import { Commit, type Conflict } from './commit.ts';
import { FunctionClock } from './function-clock.ts';
import { LoserProtection } from './loser-protection.ts';
import { NumberSupport } from './number-support.ts';
import { RecentNames } from './recent-names.ts';
import { Snapshot } from './snapshot.ts';
import { isPut } from './writes.ts';

/** Limit on the calls of a group, whose functions run without a break for other work. */
const MAX_GROUP = 256;
/** Longest back-off, as a multiple of the duration of the last commit, and in all. */
const BACKOFF_COMMITS = 4;
const MAX_BACKOFF_MS = 500;
/** Time after a conflict for which a key counts as contended. */
const CONTENDED_MS = 2000;
/** Share of its commits after which a busy key without known contention is left to others. */
const YIELD_SHARE = 1 / 32;

export class Transactor {
  readonly #caller: Calls;
  readonly #environment: ClientEnvironment;
  readonly #clock: FunctionClock;
  readonly #numbers: NumberSupport;
  readonly #intents = new Intents<Group>();
  readonly #protection: LoserProtection;
  /** Keys and ranges of the last conflicts. */
  readonly #contended: RecentNames;
  /** Snapshots that calls share, as long as these have sent no request. */
  readonly #snapshots: { local?: Snapshot; linearizable?: Snapshot } = {};
  #count = 0;

  constructor(caller: Calls) {
    this.#caller = caller;
    this.#environment = caller.environment;
    this.#clock = new FunctionClock(caller.environment);
    this.#numbers = new NumberSupport(caller);
    this.#protection = new LoserProtection(caller.environment, this.#intents, (call) => this.#blockersOf(call));
    this.#contended = new RecentNames(caller.environment, CONTENDED_MS);
  }

  run(request: TransactionCall): Promise<unknown> {
    const { signal, timeoutMs } = request;
    signal?.throwIfAborted();
    if (this.#count >= MAX_CALLS) throw overloaded(`${MAX_CALLS} transactions of this client are open`, MAX_CALLS);
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const { work, scope, record, inContext } = request;
    // Without a spread, after which V8 would add each further field slowly.
    const call: Call = {
      work,
      scope,
      record,
      inContext,
      timeoutMs,
      signal,
      deadline: this.#environment.now() + timeoutMs,
      last: null,
      current: null,
      footprint: { reads: [], prefixes: [], numbers: [], puts: [], additions: [] },
      phase: 'pending',
      conflicts: 0,
      starvedAt: Infinity,
      attemptMs: 0,
      result: promise,
      hasGivenWay: false,
      contended: undefined,
      awaited: new Set(),
      maxGroup: MAX_GROUP,
      answer: (outcome) => {
        if (isAnswered(call)) return;
        call.phase = 'answered';
        this.#count--;
        cancel();
        // A function that hangs must not count as running.
        call.current?.stopwatch.pause();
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
    let attempt = new Attempt(this.#clock, call, () => this.#snapshotFor(call, 'local'));
    await runAttempt(call, attempt);
    if (attempt.isLocal && attempt.writes.size === 0 && !isAnswered(call)) {
      const later = this.#snapshotFor(call, 'linearizable');
      if (!(await attempt.isCurrentIn(later)) && !isAnswered(call)) {
        attempt = new Attempt(this.#clock, call, () => later);
        await runAttempt(call, attempt);
      }
    }
    if (isAnswered(call)) return;
    if (attempt.isObsolete) return this.#dispatch([call]);
    if (attempt.writes.size === 0) return answerCommitted(call, null);
    const wait = this.#protection.giveWay(call);
    if (wait !== undefined) {
      await wait;
      if (isAnswered(call)) return;
    }
    const [blocker, other] = this.#blockersOf(call);
    if (blocker === undefined) {
      const adding = this.#intents.adderOf(call.footprint);
      if (adding !== undefined && admits(adding, call)) this.#add(adding, call);
      else {
        markTaken(call);
        this.#open(call, attempt.snapshot);
      }
    } else if (other === undefined && admits(blocker, call)) this.#add(blocker, call);
    else if (blocker.waiting.length < MAX_CALLS_OF_KEY) blocker.waiting.push(call);
    else {
      const problem = `${MAX_CALLS_OF_KEY} transactions are waiting for ${JSON.stringify(call.contended)}`;
      call.answer({ error: overloaded(problem, MAX_CALLS_OF_KEY) });
    }
  }

  #snapshotFor({ deadline }: Call, kind: 'local' | 'linearizable'): Snapshot {
    let snapshot = this.#snapshots[kind];
    if (snapshot?.isOpen !== true) this.#snapshots[kind] = snapshot = new Snapshot(this.#caller, kind === 'local');
    snapshot.extendTo(deadline);
    return snapshot;
  }

  /** Puts calls that must run again into groups, or behind the groups that they conflict with. */
  #dispatch(calls: readonly Call[]): void {
    let shared: Group | undefined;
    for (const call of calls) {
      if (isAnswered(call)) continue;
      const wait = this.#protection.giveWay(call);
      if (wait !== undefined) {
        void wait.then(() => this.#dispatch([call]));
        continue;
      }
      const blocker = this.#blockersOf(call).find((group) => group !== shared || !admits(group, call));
      if (blocker !== undefined) {
        blocker.waiting.push(call);
        // A call that needs two busy keys would be passed between their groups without end, because
        // each key is declared again at once. So later calls for either key queue behind it.
        if (!blocker.isSlow) this.#intents.redirect(call.awaited, blocker, (holder) => !holder.isSlow);
      } else if (shared !== undefined && admits(shared, call)) this.#add(shared, call);
      else if (isSlow(call)) this.#open(call);
      else shared = this.#open(call);
    }
  }

  #blockersOf(call: Call): Group[] {
    const groups: Group[] = [];
    this.#intents.findBlockers(call.footprint, this.#readsNumbers(call), (group, name) => {
      call.awaited.add(name);
      if (!groups.includes(group) && groups.push(group) === 1) call.contended = name;
    });
    return groups;
  }

  /** Whether the additions of a call conflict like reads. Near a bound they do, and so it loses. */
  #readsNumbers(call: Call): boolean {
    return call.conflicts > 0 || this.#numbers.isAbsent;
  }

  /** `snapshot`: that of the first attempt of the call, which can be committed as it is. */
  #open(call: Call, snapshot?: Snapshot): Group {
    const group: Group = {
      isSlow: isSlow(call),
      calls: [],
      names: isSlow(call) ? null : new Set(),
      waiting: [],
      loser: null,
      changer: null,
      onEnd: [],
    };
    this.#add(group, call);
    void this.#serve(group, snapshot);
    return group;
  }

  #add(group: Group, call: Call): void {
    group.calls.push(call);
    for (const name of namesOf(call)) group.names?.add(name);
    this.#declare(group, call);
  }

  #declare(group: Group, call: Call): void {
    this.#intents.declareWrites(group, call.footprint, this.#readsNumbers(call));
    if (isSlow(call)) this.#intents.declareSlowReads(group, call.footprint);
    if (call.conflicts > 0) this.#protection.protect(group, call);
  }

  /** Commits a group, and dispatches the calls that are left. Never rejects. */
  async #serve(group: Group, first?: Snapshot): Promise<void> {
    // Calls that have shared a snapshot end their first attempts together, and can still join.
    await Promise.resolve();
    group.names = null;
    let snapshot: Snapshot | null = first ?? new Snapshot(this.#caller);
    while (snapshot !== null) {
      snapshot = await this.#commit(group, await this.#execute(group, snapshot, snapshot === first));
    }
    this.#intents.release(group);
    const { calls, waiting } = group;
    // A slow call that keeps losing lets its waiters go first, whose signals may soon abort.
    const yields = group.isSlow && calls.some(({ conflicts }) => conflicts >= CONFLICTS_IN_A_ROW);
    // A slow waiter stays behind, since it would block the writers of its keys.
    const goesFirst = (call: Call): boolean => yields && !isSlow(call);
    this.#dispatch([...waiting.filter(goesFirst), ...calls, ...waiting.filter((call) => !goesFirst(call))]);
    for (const task of group.onEnd) task();
  }

  /**
   * Runs the functions of a group. Calls that do not fit into the commit wait for the next one.
   * `isFirst`: the calls have just made their first attempts.
   */
  async #execute(group: Group, snapshot: Snapshot, isFirst: boolean): Promise<Commit> {
    const commit = new Commit(this.#caller, this.#numbers, snapshot);
    const take = (call: Call): void => {
      markTaken(call);
      group.calls.push(call);
    };
    const calls: Call[] = [];
    for (const call of group.calls.splice(0)) {
      if (isAnswered(call)) continue;
      if (isFirst && commit.leavesUnchanged(call.last!) && commit.add(call.last!)) take(call);
      else calls.push(call);
    }
    if (calls.length === 0) return commit;
    await prefetch(snapshot, calls);
    const endsAt = this.#environment.now() + SLOW_MS;
    for (let call = calls.shift(); call !== undefined; call = calls.shift()) {
      if (isAnswered(call)) continue;
      // The shared clock misses a computation beside other functions, and a slow loser must show.
      const clock = call.conflicts > 0 ? new FunctionClock(this.#environment) : this.#clock;
      const attempt = new Attempt(clock, call, () => snapshot, commit.writes);
      if (!(await this.#runUnlessSlow(call, attempt))) break;
      if (isAnswered(call)) continue;
      if (attempt.isObsolete || !commit.add(attempt)) {
        calls.unshift(call);
        break;
      }
      take(call);
      this.#declare(group, call);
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
    const limitMs = SLOW_MS + 2 * call.last!.stopwatch.ms;
    return new Promise((resolve) => {
      let isLeft = false;
      const look = (): void => {
        isLeft = attempt.stopwatch.ms >= limitMs || isAnswered(call);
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
    const { isLocal } = commit.snapshot;
    const sentAt = this.#environment.now();
    const conflicts = Math.max(0, ...calls.map((call) => call.conflicts)) + 1;
    // A shared request lasts as long as its most patient caller.
    const timeoutMs = Math.max(1, ...calls.map(({ deadline }) => deadline - sentAt));
    try {
      invariant(
        calls.every(({ phase }) => phase !== 'pending'),
        'no signal may drop a call whose commit is sent',
      );
      invariant(!isLocal || commit.writes.size > 0, 'a group with a local snapshot has the writes of its first call');
      const conflict =
        commit.writes.size === 0 ? null : await commit.send(timeoutMs, conflicts > 1 || calls.length > 1);
      if (conflict === null) {
        for (const call of calls) answerCommitted(call, commit.revision);
        if (commit.writes.size > 0 && this.#mustYield(group)) await this.#backOff(sentAt);
        return null;
      }
      this.#lose(group, conflict, conflicts, sentAt);
      if (this.#protection.mustSettle(group, conflicts)) {
        await sleep(this.#environment, Math.min(MAX_BACKOFF_MS, 2 * (this.#environment.now() - sentAt)));
        return new Snapshot(this.#caller);
      }
      this.#protection.noteIfFutile(group, conflicts);
      if (conflicts % CONFLICTS_IN_A_ROW !== 0 || splitOffLosers(group, conflict)) return conflict.snapshot;
      await this.#backOff(sentAt);
    } catch (error) {
      failOrHalve(calls, error, isLocal);
    }
    return null;
  }

  /** Puts back the calls of a commit that has had a conflict. */
  #lose(group: Group, { changed }: Conflict, conflicts: number, sentAt: number): void {
    for (const name of changed) this.#contended.add(name);
    for (const call of group.calls) {
      call.conflicts = conflicts;
      call.attemptMs = call.last!.stopwatch.ms + 2 * (this.#environment.now() - sentAt);
      call.contended = changedName(call, changed) ?? call.contended;
      this.#protection.noteIfStarving(call);
      this.#declare(group, call);
      putBack(call);
    }
  }

  /**
   * A client that commits to a key without a break always has the newest value, so a client that
   * is further from the leader would never win. Therefore the winner backs off too. It learns of
   * other clients only when it loses, so it sometimes backs off without knowing any.
   */
  #mustYield(group: Group): boolean {
    const { calls, waiting } = group;
    if (!this.#intents.blocks(group, () => true)) return false;
    if (this.#intents.blocks(group, (name) => this.#contended.has(name))) return true;
    return calls.length + waiting.length > 1 && this.#environment.random() < YIELD_SHARE;
  }

  #backOff(sentAt: number): Promise<void> {
    const environment = this.#environment;
    const longestMs = Math.min(MAX_BACKOFF_MS, BACKOFF_COMMITS * Math.max(1, environment.now() - sentAt));
    return sleep(environment, environment.random() * longestMs);
  }
}

async function runAttempt(call: Call, attempt: Attempt): Promise<void> {
  call.current = attempt;
  await attempt.run();
  const { reads, ranges, intervals, writes } = attempt;
  const puts: string[] = [];
  const additions: string[] = [];
  writes.forEach((write, key) => (isPut(write) ? puts : additions).push(key));
  const prefixes = ranges.size === 0 ? [] : Array.from(ranges.values(), ({ prefix }) => prefix);
  call.last = attempt;
  call.footprint = { reads: [...reads], prefixes, numbers: [...intervals.keys()], puts, additions };
}

/** Reads the keys of the last attempts together, instead of one function after another. */
async function prefetch(snapshot: Snapshot, calls: readonly Call[]): Promise<void> {
  const reads: Promise<unknown>[] = [];
  for (const { deadline } of calls) snapshot.extendTo(deadline);
  for (const { last, footprint } of calls) {
    // The first request has room for the keys that were only written, whose leases may matter.
    const keys = snapshot.revision === null ? last!.keys : [...footprint.reads, ...footprint.numbers];
    for (const key of keys) reads.push(snapshot.get(key));
    for (const range of last!.ranges.values()) reads.push(snapshot.list(range, range.limit, 0));
  }
  // A read that has failed fails the attempt that needs it.
  await Promise.allSettled(reads);
}

/** A timeout or a signal may answer a call at each `await`. */
function isAnswered({ phase }: Call): boolean {
  return phase === 'answered';
}

function namesOf({ last }: Call): string[] {
  return [...last!.keys, ...last!.ranges.keys()];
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
  const others = calls.filter((call) => changedName(call, changed) === undefined);
  if (others.length === 0 || others.length === calls.length) return false;
  group.waiting.unshift(...calls.filter((call) => !others.includes(call)));
  group.calls = others;
  for (const call of others) call.conflicts = 0;
  return true;
}

/**
 * Fails the calls of a commit. If it was refused, smaller groups find the call at fault. A refusal
 * checks no condition, so after a local read it may be due to an old value.
 */
function failOrHalve(calls: readonly Call[], error: unknown, isLocal: boolean): void {
  const isKnown = KvorumError.is(error);
  const isRefusal = isKnown && error.outcome === 'none' && !isTransient(error);
  for (const call of calls) {
    if (isRefusal && isLocal) putBack(call);
    else if (isRefusal && calls.length > 1) {
      call.maxGroup = calls.length >> 1;
      putBack(call);
    } else call.answer({ error: isKnown && !mayHaveEffect(call) ? withOutcome(error, 'none') : error });
  }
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

function tooLate(call: Call): KvorumError {
  const { timeoutMs, phase, contended, conflicts } = call;
  const reason = conflicts > 0 ? `it had ${conflicts} conflicts with other writers of` : 'it has waited for';
  const where = contended === undefined ? '' : `: ${reason} ${JSON.stringify(contended)}`;
  return new KvorumError('ERR_TIMEOUT', `the transaction has not ended within ${timeoutMs} ms${where}`, {
    outcome: phase === 'taken' && mayHaveEffect(call) ? 'unknown' : 'none',
    details: contended === undefined ? {} : { key: contended },
  });
}

function overloaded(problem: string, limit: number): KvorumError {
  return new KvorumError('ERR_OVERLOADED', `${problem}: try again later`, { details: { limit } });
}
