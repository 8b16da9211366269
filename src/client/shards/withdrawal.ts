/**
 * Withdrawal gives the work of an instance that cannot work to its peers, and brings it back:
 *
 * 1. failing: the instance stores a failure record, and keeps its shards.
 * 2. withdrawn: most instances have had no record for a while, and this one has failed all the
 *    time. It leaves the space, and its registrations are critical.
 * 3. on trial, unless its check has found the failure and so can find its end: after a back-off it
 *    joins for a few shards. If they fail, it is withdrawn again.
 * 4. returned: it joins for its share.
 *
 * Invariant: an instance stores its own record before it reads those of its peers, and keeps it
 * while it is withdrawn. So at most half of the instances withdraw, and in a failure of all none.
 */
import type { FailingInstance, Failure } from '../../api/shard-failures.ts';
import { pause, type ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import type { ClientContext } from '../client-context.ts';
import { Services } from '../services/services.ts';
import { Withdrawals } from '../services/withdrawals.ts';
import { FailureRecord } from './failure-record.ts';
import type { InstanceHealth } from './instance-health.ts';
import type { ShardMap, ShardsJoinRequest } from './messages.ts';
import type { Shard } from './shard.ts';
import { isOnTrial } from './trial-shards.ts';
import { WithdrawalTime, type Census } from './withdrawal-time.ts';

/** The instance, as its withdrawal needs it. No function rejects. */
export interface WithdrawingInstance {
  readonly request: ShardsJoinRequest;
  readonly health: InstanceHealth;
  /** Aborts when the instance is closed. */
  readonly signal: AbortSignal;
  map(): ShardMap | null;
  /** Null unless the lease is alive. */
  lease(): string | null;
  /** Shards that do not drain. */
  held(): readonly Shard[];
  /** Hands over all shards, and stays out of the space. */
  leave(): Promise<void>;
  /** Resolves when the instance has joined, or was closed. */
  join(isTrial: boolean): Promise<void>;
  /** Reports an error, unless the cluster is only unreachable. */
  report(error: unknown): void;
  /** Reports an error in any case. */
  warn(error: unknown): void;
}

/** Interval at which an instance looks at its state, while it fails or is withdrawn. */
const LOOK_MS = 1000;
/** Longer interval in a large space, in which each failing instance reads all records. */
const LOOK_MS_PER_INSTANCE = 10;
/** Time without a failure after which an instance has recovered. One good check may be luck. */
const RECOVERED_MS = 10_000;
/** Time before the first trial. It doubles with each failure. */
const FIRST_BACKOFF_MS = 10_000;
/** Longer than the minute for which a trial may delay balancing. Also ends a streak of failures. */
const MAX_BACKOFF_MS = 300_000;
/** Longest back-off while all peers fail. */
const NEEDED_BACKOFF_MS = 30_000;
/** Time after which a trial without shards is passed. Peers may have no shard to hand over. */
const TRIAL_WAIT_MS = 10_000;
/** Time after which a trial without errors is passed. It must end before balancing begins. */
const TRIAL_MS = 30_000;

export class Withdrawal {
  /** Settles when the record is gone, null if the instance does not fail. Never rejects. */
  running: Promise<void> | null = null;
  readonly #environment: ClientEnvironment;
  readonly #instance: WithdrawingInstance;
  readonly #record: FailureRecord;
  readonly #withdrawals: Withdrawals;
  readonly #time = new WithdrawalTime();
  #reason: string | null = null;
  #backoffMs = FIRST_BACKOFF_MS;
  #returnedAt = -Infinity;
  /** Message of the last error with the records, so that it is reported once. */
  #lastError: string | null = null;

  constructor(context: ClientContext, instance: WithdrawingInstance) {
    this.#environment = context.caller.environment;
    this.#instance = instance;
    this.#record = new FailureRecord(new Services(context), instance.request.space, instance.signal);
    this.#withdrawals = new Withdrawals(context);
    this.#setReason(null);
    instance.health.held = () => instance.held();
    instance.health.onFailure = () => void (this.running ??= this.#run());
  }

  /** Null unless the instance is withdrawn or on trial. */
  get reason(): string | null {
    return this.#reason;
  }

  get #isClosed(): boolean {
    return this.#instance.signal.aborted;
  }

  async #run(): Promise<void> {
    const instance = this.#instance;
    do {
      const failing = await this.#awaitHealthyPeers();
      instance.health.isRecorded = false;
      if (failing !== null) await this.#stayOut(failing);
      await this.#attempt(() => this.#record.remove());
    } while (!this.#isClosed && instance.health.failure(instance.held()) !== null);
    this.running = null;
  }

  /** Returns null if the instance has recovered before, or was closed. */
  async #awaitHealthyPeers(): Promise<FailingInstance | null> {
    const instance = this.#instance;
    const { health, request } = instance;
    let first: Failure | null = null;
    let failedAt = -Infinity;
    /** Null during a break of the failure. */
    let failingSince: number | null = null;
    let hasWarned = false;
    for (;;) {
      await this.#pause();
      if (this.#isClosed) return null;
      const failure = health.failure(instance.held());
      if (failure === null) {
        // The record outlasts the failure, so that luck does not make this instance look healthy.
        if (this.#environment.now() - failedAt >= RECOVERED_MS) return null;
        failingSince = null;
        continue;
      }
      failedAt = this.#environment.now();
      if (failingSince === null) this.#time.beginFailure((failingSince = failedAt));
      // Messages may differ each time, and each change would be a write.
      if (first === null || first.cause !== failure.cause) first = failure;
      const lease = instance.lease();
      const record = { ...first, name: request.name, lease: lease ?? '', state: 'failing' } as const;
      const census = lease === null ? null : await this.#attempt(() => this.#store(record));
      health.isRecorded = census !== null;
      const now = this.#environment.now();
      const patienceMs = health.patienceMs(instance.held());
      const dueAt = this.#time.after(census, now, patienceMs);
      if (census === null || this.#isClosed || instance.lease() !== lease) continue;
      const lasting = now >= dueAt ? health.failure(instance.held(), dueAt) : null;
      if (lasting !== null) return { ...record, ...lasting, state: 'withdrawn' };
      if (hasWarned || dueAt < Infinity || census.count === 1 || now < failingSince + patienceMs) continue;
      hasWarned = true;
      this.#warn(
        record,
        `keeps its shards, since only ${census.healthy.length} of ${census.count} instances are healthy`,
      );
    }
  }

  /** Stores the record of this instance, and then reads those of its peers. */
  async #store(record: FailingInstance): Promise<Census> {
    await this.#record.set(record);
    const records = await this.#record.readAll();
    const failing = new Set(records.map(({ lease }) => lease));
    const healthy = this.#peers(record.lease).filter((lease) => !failing.has(lease));
    // By name: during a trial, `kvorum shards run` also keeps the record of its last worker.
    const names = new Set([record, ...records].map(({ name }) => name));
    return { healthy, count: healthy.length + names.size };
  }

  #warn({ name, reason }: FailingInstance, consequence: string): void {
    const message = `instance ${JSON.stringify(name)} cannot work, and ${consequence}: ${reason}`;
    this.#instance.warn(new KvorumError('ERR_UNAVAILABLE', message));
  }

  #peers(ownLease: string): readonly string[] {
    const instances = this.#instance.map()?.instances ?? [];
    return instances.flatMap((each) => (each.leaving || isOnTrial(each) || each.lease === ownLease ? [] : each.lease));
  }

  /** Resolves when the instance has returned, or was closed. */
  async #stayOut(failing: FailingInstance): Promise<void> {
    const instance = this.#instance;
    if (this.#environment.now() - this.#returnedAt >= MAX_BACKOFF_MS) this.#backoffMs = FIRST_BACKOFF_MS;
    this.#time.reset();
    let record = failing;
    for (;;) {
      this.#setReason(record.reason);
      this.#warn(record, 'leaves its shards to the others');
      await Promise.all([this.#publish(record), instance.leave()]);
      if (record.cause === 'check') {
        await this.#awaitPassingCheck(record);
        break;
      }
      if (!(await this.#awaitTrial(record))) break;
      const failure = await this.#trial();
      if (this.#isClosed) break;
      if (failure === null) {
        await instance.leave();
        break;
      }
      record = { ...failing, ...failure };
    }
    instance.health.reset();
    await instance.join(false);
    this.#returnedAt = this.#environment.now();
    // Also after `close`: nothing else would clear it, and a registration may outlive the instance.
    this.#setReason(null);
  }

  #publish(record: FailingInstance): Promise<unknown> {
    return this.#attempt(() => this.#record.set(record));
  }

  /** Resolves when the check has passed for a while, or the instance cannot stay out. */
  async #awaitPassingCheck(record: FailingInstance): Promise<void> {
    let failedAt = this.#environment.now();
    while (this.#environment.now() - failedAt < RECOVERED_MS) {
      await this.#pause();
      if (!this.#canStayOut(record)) return;
      // Writes only if the record is missing. Without it, the peers would not count this instance.
      await this.#publish(record);
      if (this.#instance.health.failure([]) !== null) failedAt = this.#environment.now();
    }
  }

  /** Returns false if the instance cannot stay out. */
  async #awaitTrial(record: FailingInstance): Promise<boolean> {
    const environment = this.#environment;
    // The random part separates instances that have failed together.
    const dueAt = environment.now() + this.#backoffMs * (1 - 0.25 * environment.random());
    this.#backoffMs = Math.min(MAX_BACKOFF_MS, 2 * this.#backoffMs);
    let readAt = environment.now() + NEEDED_BACKOFF_MS;
    for (;;) {
      await this.#pause();
      if (!this.#canStayOut(record)) return false;
      let isNeeded = false;
      if (environment.now() >= readAt) {
        isNeeded = (await this.#attempt(() => this.#store(record)))?.healthy.length === 0;
        readAt = environment.now() + NEEDED_BACKOFF_MS;
      }
      if (this.#instance.health.failure([]) === null && (isNeeded || environment.now() >= dueAt)) return true;
    }
  }

  /** False if the instance was closed, or must return at once: the space has no other. */
  #canStayOut({ lease }: FailingInstance): boolean {
    return !this.#isClosed && this.#peers(lease).length > 0;
  }

  /** Returns null if the instance has passed. */
  async #trial(): Promise<Failure | null> {
    const instance = this.#instance;
    instance.health.reset();
    await instance.join(true);
    const beginsAt = this.#environment.now() + (instance.map()?.stabilizationMs ?? 0);
    let hadShards = false;
    for (;;) {
      await pause(this.#environment, LOOK_MS, instance.signal);
      if (this.#isClosed || instance.lease() === null)
        return { cause: 'work', reason: 'the lease of its trial was lost' };
      const held = instance.held();
      // The shards come from several peers, and the first one alone may fail everywhere.
      const verdict = instance.health.verdict(hadShards ? held : []);
      if (verdict !== null) return verdict === 'passed' ? null : verdict;
      hadShards = held.length > 0;
      if (this.#environment.now() >= beginsAt + (hadShards ? TRIAL_MS : TRIAL_WAIT_MS)) return null;
    }
  }

  #setReason(reason: string | null): void {
    this.#reason = reason;
    this.#withdrawals.set(this.#instance.request, reason);
  }

  #pause(): Promise<void> {
    const count = this.#instance.map()?.instances.length ?? 0;
    return pause(this.#environment, Math.max(LOOK_MS, count * LOOK_MS_PER_INSTANCE), this.#instance.signal);
  }

  /** Returns null after an error. */
  async #attempt<T>(call: () => Promise<T>): Promise<T | null> {
    try {
      return await call();
    } catch (error) {
      if (String(error) !== this.#lastError) this.#instance.report(error);
      this.#lastError = String(error);
      return null;
    }
  }
}
