/** RequestHandler takes a call to the replica: it proposes a command, or confirms a read. */
import { NEEDS_LEADER } from '../../api/needs-leader.ts';
import type { Budget } from '../../base/budget.ts';
import { invalid, KvorumError } from '../../errors.ts';
import type { Cost } from '../../kv/cost.ts';
import { finish, type Sliced } from '../../kv/slices.ts';
import { needsOf, needsOfGrant, needsOfLease } from '../../machine/access/needs.ts';
import { encodePrincipal, type Need } from '../../machine/access/policy.ts';
import { encodeProposal, featureLevelOf, featureNameOf, isKeepAlive } from '../../machine/command.ts';
import { featureLevelMessage } from '../../machine/feature-level.ts';
import type { Machine } from '../../machine/machine.ts';
import type { Command, Once, Operation } from '../../machine/types.ts';
import { GROUP } from '../../raft/types.ts';
import { currentCaller, runAs } from '../platform/caller.ts';
import { currentSpan } from '../platform/current-span.ts';
import type { Environment } from '../platform/env.ts';
import type { AccessGate } from './access/access-gate.ts';
import { costOfCommand, isLight } from '../replica/pacing/command-cost.ts';
import type { Replica } from '../replica/replica.ts';
import type { Caller } from '../../api/access.ts';
import type { CallOptions, Limits, ReadOptions } from '../../api/kvorum-node.ts';
import { checkCount, checkOnce, checkTimeout } from './argument-checks.ts';
import { refused, unexpected, type Done, type HeapAdvice } from './command-results.ts';
import { KeyChecks } from './key-checks.ts';

/** Time limit of a command that a background job of the leader proposes. */
export const JOB_TIMEOUT_MS = 4000;

/** Option of the servers: see `Proposal.isAbandoned`. It costs less than a signal. */
export const IS_ABANDONED = Symbol('kvorum.isAbandoned');

export type ProposeOptions = CallOptions & {
  readonly once?: Once | string | undefined;
  readonly [IS_ABANDONED]?: () => boolean;
};

/** Caller of a command, and the revision of the access policy that allowed it. */
type CommandAuthor = Pick<Command, 'principal' | 'authRevision'>;
const NOBODY: CommandAuthor = { principal: null, authRevision: 0 };

/** Takes the duration of each finished call, in milliseconds. */
export interface CallTimer {
  wrote(ms: number): void;
  read(ms: number): void;
}

/** Returns the error with which a stream ends now; null if the stream continues. */
export type StreamEnd = () => KvorumError | null;

export class RequestHandler {
  readonly env: Environment;
  readonly keys: KeyChecks;
  readonly #replica: Replica;
  readonly #timer: CallTimer | null;
  readonly #gate: AccessGate | null;
  readonly #heapAdvice: HeapAdvice | null;
  /** Author of the last command. The next one often has the same. */
  #lastAuthor: { readonly caller: Caller; readonly by: CommandAuthor } | null = null;

  /** `timer`: null for background jobs, renewals and calls of shards, which are not timed. */
  constructor(
    replica: Replica,
    env: Environment,
    limits: Limits,
    timer: CallTimer | null = null,
    gate: AccessGate | null = null,
    heapAdvice: HeapAdvice | null = null,
  ) {
    this.#heapAdvice = heapAdvice;
    this.#gate = gate;
    this.#replica = replica;
    this.env = env;
    this.keys = new KeyChecks(limits);
    this.#timer = timer;
  }

  /** State machine of this node. Do not keep it: a snapshot replaces it. */
  get machine(): Machine {
    return this.#replica.machine;
  }

  get budget(): Budget {
    return this.#replica.budget;
  }

  /** Resolves with the result of the command. Rejects if the command had no effect. */
  propose(operation: Operation, options: ProposeOptions = {}): Promise<Done> {
    const caller = currentCaller();
    if (caller === null) return this.#proposeAllowed(operation, options);
    if (caller.tokenId !== null || this.machine.accessRevision !== 0)
      return this.#proposeAs(caller, operation, options);
    // This node may lag behind the first policy. Replicas that know the policy check the command.
    return this.#proposeAllowed(operation, options, this.#authorOf(caller, 0));
  }

  #authorOf(caller: Caller, authRevision: number): CommandAuthor {
    const last = this.#lastAuthor;
    if (last?.caller === caller && last.by.authRevision === authRevision) return last.by;
    const by = { principal: encodePrincipal(caller), authRevision };
    this.#lastAuthor = { caller, by };
    return by;
  }

  /** Proposes for a caller, if the access policy allows it. */
  #proposeAs(caller: Caller, operation: Operation, options: ProposeOptions): Promise<Done> {
    if (this.#gate?.allows(caller, this.#needsOf(operation, caller)) !== true) {
      return this.#proposeIfAllowed(caller, operation, options);
    }
    return this.#proposeAllowed(operation, options, this.#authorOf(caller, this.machine.accessRevision));
  }

  /**
   * This node may lag behind a new policy, so that is read linearizably before the command is
   * refused.
   */
  async #proposeIfAllowed(caller: Caller, operation: Operation, options: ProposeOptions): Promise<Done> {
    if (this.machine.access?.refusal(caller, this.#needsOf(operation, caller)) !== null) {
      await this.confirm({ ...options, consistency: 'linearizable' });
    }
    const { accessRevision } = this.machine;
    const error = this.#gate?.refusal(caller, this.#needsOf(operation, caller)) ?? null;
    if (error !== null) throw error;
    return await this.#proposeAllowed(operation, options, this.#authorOf(caller, accessRevision));
  }

  #needsOf(operation: Operation, { name }: Caller): readonly Need[] {
    const ofGrant = needsOfGrant(operation, this.machine.access?.record.policy, name);
    const ofLeases = ofGrant.length > 0 ? ofGrant : this.machine.needsOfLeases(operation, name);
    return ofLeases.length === 0 ? needsOf(operation) : [...needsOf(operation), ...ofLeases];
  }

  /** Returns why the current caller may not propose this any more; null if it may. */
  refusal(operation: Operation): KvorumError | null {
    const caller = currentCaller();
    if (caller === null || this.#gate === null) return null;
    const needs = needsOf(operation);
    const isRefused = (this.machine.access?.refusal(caller, needs) ?? null) !== null;
    return isRefused || this.#gate.hasExpired(caller) ? this.#gate.refusal(caller, needs) : null;
  }

  /** Throws ERR_FORBIDDEN if another principal than the current caller created the lease. */
  checkLeaseOwner(id: string): void {
    const caller = currentCaller();
    const lease = this.machine.coordinator.leases.get(id);
    if (caller !== null && lease !== null) this.#gate?.check(needsOfLease(lease, caller.name), caller);
  }

  #proposeAllowed(operation: Operation, options: ProposeOptions, by = NOBODY): Promise<Done> {
    const featureLevel = featureLevelOf(operation);
    if (featureLevel > this.machine.featureLevel) return this.#proposeIfUpgraded(operation, options, by);
    return this.#propose(operation, options, by);
  }

  /**
   * A member of an older version would stop at a command above the feature level of the cluster, so
   * such a command is never proposed. This node may lag behind the upgrade: the level is read
   * linearizably before the command is refused.
   */
  async #proposeIfUpgraded(operation: Operation, options: ProposeOptions, by: CommandAuthor): Promise<Done> {
    const deadline = this.env.now() + checkTimeout(options.timeoutMs);
    await this.confirm({ ...options, consistency: 'linearizable' });
    const featureLevel = featureLevelOf(operation);
    if (featureLevel > this.machine.featureLevel) {
      const message = featureLevelMessage(featureNameOf(operation), featureLevel, this.machine.featureLevel);
      throw new KvorumError('ERR_FEATURE_LEVEL', message);
    }
    return await this.#propose(operation, { ...options, timeoutMs: Math.max(0, deadline - this.env.now()) }, by);
  }

  #propose(operation: Operation, options: ProposeOptions, by: CommandAuthor): Promise<Done> {
    return new Promise((resolve, reject) => {
      const timeoutMs = checkTimeout(options.timeoutMs);
      const { signal } = options;
      const once = options.once === undefined ? null : checkOnce(options.once);
      if (signal?.aborted === true) {
        reject(signal.reason as Error);
        return;
      }
      const data = encodeProposal({
        version: 1,
        group: GROUP,
        time: 0,
        principal: by.principal,
        authRevision: by.authRevision,
        once,
        operation,
      });
      // An abort does not stop the command, which may already be in the log.
      const onAbort = signal === undefined ? null : () => reject(signal.reason as Error);
      if (onAbort !== null) signal?.addEventListener('abort', onAbort, { once: true });
      const startedAt = this.env.now();
      const span = currentSpan();
      this.#replica.propose({
        data,
        cost: costOfCommand(operation, this.machine.kv),
        deadline: startedAt + timeoutMs,
        isRepeatable: once !== null || isKeepAlive(data),
        isAbandoned: options[IS_ABANDONED],
        span,
        done: (error, result) => {
          if (error === null) span?.addEvent('kvorum.committed');
          this.#timer?.wrote(this.env.now() - startedAt);
          if (onAbort !== null) signal?.removeEventListener('abort', onAbort);
          if (error !== null) reject(error);
          else if (result === null) reject(unexpected());
          else if (result.ok) resolve(result);
          else reject(refused(result, this.#heapAdvice));
        },
      });
    });
  }

  /**
   * Whether a read may take the state of this member as a stale read does, because of its option
   * `minRevision`. `revision`: the past revision that the read names, which must exist here too.
   */
  isLocalRead(options: ReadOptions, revision = 0): boolean {
    const { minRevision, consistency } = options;
    if (minRevision === undefined || consistency !== undefined) return false;
    const needed = Math.max(checkCount('minRevision', minRevision), revision);
    return this.#replica.isFollowingClosely && this.machine.kv.revision >= needed;
  }

  /**
   * Confirms a read whose work or answer can be large, and runs it. A light read runs at once, and
   * any other waits for memory and for its turn. `begin` runs as the caller; its steps do not.
   */
  async read<T>(
    options: ReadOptions,
    costOf: (machine: Machine) => Cost,
    begin: (machine: Machine) => Sliced<T>,
  ): Promise<T> {
    const startedAt = this.env.now();
    await this.confirm(options);
    const { machine } = this;
    if (isLight(costOf(machine))) return finish(begin(machine));
    const deadline = startedAt + checkTimeout(options.timeoutMs);
    const caller = currentCaller();
    return await new Promise((resolve, reject) => {
      const asCaller = (latest: Machine): Sliced<T> => runAs(caller, () => begin(latest));
      this.#replica.readLong({ deadline, signal: options.signal, begin: asCaller, resolve, reject });
    });
  }

  /** Resolves when the local state may be read, until the caller awaits something else. */
  async confirm(options: ReadOptions): Promise<void> {
    const { consistency = 'linearizable' } = options;
    if (consistency !== 'linearizable' && consistency !== 'stale') {
      throw invalid(`consistency must be linearizable or stale, not ${String(consistency)}`);
    }
    const timeoutMs = checkTimeout(options.timeoutMs);
    this.#checkTrust();
    if (consistency === 'stale' && this.#replica.loading) {
      throw new KvorumError('ERR_OVERLOADED', 'this node is loading a snapshot; retry soon');
    }
    if (consistency === 'linearizable') this.checkStall();
    const startedAt = this.env.now();
    if (consistency === 'linearizable') await this.#barrier(startedAt + timeoutMs, options.signal, false);
    // A snapshot may have begun to replace the state, or an entry may be applied in part.
    while (this.#replica.loading || this.machine.isApplying)
      await this.#barrier(startedAt + timeoutMs, options.signal, true);
    this.#checkTrust();
    this.#timer?.read(this.env.now() - startedAt);
  }

  /** Throws ERR_UNAVAILABLE while the member is withdrawn. It refuses stale reads too. */
  #checkTrust(): void {
    const { refusal } = this.#replica.trust;
    if (refusal !== null) throw refusal;
  }

  /** Error for the calls that need the local state, while the replica is stalled. */
  get stallError(): KvorumError | null {
    return this.#replica.stallError;
  }

  /** Throws ERR_UNAVAILABLE while the replica is stalled. */
  checkStall(): void {
    if (this.#replica.stallError) throw this.#replica.stallError;
  }

  /** Returns the check of a stream that opens now with these options. */
  streamEnd(options: object): StreamEnd {
    const replica = this.#replica;
    if (!(NEEDS_LEADER in options)) return () => replica.stallError;
    const earlier = replica.leaderlessError;
    return () => replica.stallError ?? (replica.leaderlessError === earlier ? null : replica.leaderlessError);
  }

  #barrier(deadline: number, signal: AbortSignal | undefined, isStale: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) {
        reject(signal.reason as Error);
        return;
      }
      const onAbort = signal === undefined ? null : () => reject(signal.reason as Error);
      if (onAbort !== null) signal?.addEventListener('abort', onAbort, { once: true });
      const span = currentSpan();
      this.#replica.read(
        {
          deadline,
          done: (error) => {
            if (error === null) span?.addEvent('kvorum.read_confirmed');
            if (onAbort !== null) signal?.removeEventListener('abort', onAbort);
            if (error === null) resolve();
            else reject(error);
          },
        },
        isStale,
      );
    });
  }
}
