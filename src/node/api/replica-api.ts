/** ReplicaApi has the calls that need the replica, and the leader's timed tasks. */
import type { AccessPolicy, AccessRules } from '../../machine/access/policy.ts';
import type { Effect } from '../../machine/types.ts';
import type { MemberPart } from '../types/member-part.ts';
import { AccessApi } from './access/access-api.ts';
import { AccessGate } from './access/access-gate.ts';
import { InitialPolicy } from './access/initial-policy.ts';
import { checkCount } from './argument-checks.ts';
import { typed, written, type HeapAdvice } from './command-results.ts';
import { LockAcquirer } from './lock-acquirer.ts';
import type {
  Coordination,
  MutationOptions,
  TxnAnswer,
  TxnRequest,
  Watch,
  WatchOptions,
  Written,
} from '../../api/coordination.ts';
import { CounterApi } from './counter-api.ts';
import { BarrierApi, ElectionApi } from './election-api.ts';
import type { Environment } from '../platform/env.ts';
import type { CallOptions } from '../../api/calls.ts';
import { EtcdApi } from './etcd/etcd-api.ts';
import { HistoryCompactor } from './history-compactor.ts';
import { RequestHandler, type CallTimer } from './request-handler.ts';
import type { WaiterPermissions } from './waiter-permissions.ts';
import { KvApi } from './kv-api.ts';
import { LeaseExpirer } from './lease-expirer.ts';
import { LeaseApi } from './lease-api.ts';
import type { Lessor } from './lessor.ts';
import { LockApi } from './lock-api.ts';
import { LockWaits } from './lock-waits.ts';
import { Renewals } from './renewals.ts';
import type { Replica } from '../replica/replica.ts';
import { TxnApi } from './txn-api.ts';
import { SettingsReconciler } from './settings-reconciler.ts';
import type { Shards } from '../../api/shards.ts';
import { ShardFeed } from './shards/feed.ts';
import { ShardKeeper } from './shards/keeper.ts';
import { ShardApi, type ReportLoads } from './shards/shard-api.ts';
import type { Limits, StoreOptions } from '../../api/kvorum-node.ts';
import { WatchHub } from './watch-hub.ts';

export interface ReplicaApiOptions {
  readonly replica: Replica;
  readonly env: Environment;
  readonly limits: Limits;
  readonly store: Partial<StoreOptions>;
  /** Reports a failure in the background. The action is retried, or not needed any more. */
  readonly warn: (error: unknown, message: string) => void;
  readonly timer?: CallTimer;
  readonly heapAdvice: HeapAdvice;
  readonly reportLoads: ReportLoads;
  readonly clusterId: string;
  /** Other clusters whose access tokens are valid here. */
  readonly tokenIssuers: readonly string[];
  /** See `AccessApiOptions.lineId`. */
  readonly lineId: string;
  /** Secrets that this node accepts. */
  readonly secrets: () => readonly string[];
  /** Returns the access policy in force; null without one. */
  readonly rules: () => AccessRules | null;
  readonly initialPolicy: AccessPolicy | null;
}

export class ReplicaApi implements Coordination, MemberPart {
  readonly access: AccessApi;
  readonly kv: KvApi;
  readonly etcd: EtcdApi;
  readonly leases: LeaseApi;
  readonly locks: LockApi;
  readonly elections: ElectionApi;
  readonly barriers: BarrierApi;
  readonly counters: CounterApi;
  readonly shards: Shards;
  readonly watches: WatchHub;
  readonly #options: ReplicaApiOptions;
  readonly #calls: RequestHandler;
  readonly #txn: TxnApi;
  readonly #keeper: LeaseExpirer;
  readonly #shardFeed: ShardFeed;
  readonly #shardKeeper: ShardKeeper;
  readonly #waits = new LockWaits();
  readonly #places: WaiterPermissions;
  readonly #closed = new AbortController();
  /** Runs the timed tasks. The leader calls it at least every `KEEPER_EVERY_MS`. */
  readonly fastTick: () => void;

  constructor(options: ReplicaApiOptions) {
    const { replica, env, limits, warn } = options;
    this.#options = options;
    const gate = new AccessGate(options.rules, replica.clock.wallTime);
    const calls = new RequestHandler(replica, env, limits, options.timer, gate, options.heapAdvice);
    const background = new RequestHandler(replica, env, limits, null, gate, options.heapAdvice);
    const { clusterId, lineId, tokenIssuers, secrets } = options;
    this.access = new AccessApi({ calls, gate, clusterId, lineId, tokenIssuers, secrets });
    this.#calls = calls;
    const leaderTerm = (): number | null => (replica.loading ? null : replica.leaderTerm);
    this.kv = new KvApi(calls);
    this.etcd = new EtcdApi(calls, this.access, this.#closed.signal);
    this.#txn = new TxnApi(calls, this.access);
    this.#keeper = new LeaseExpirer({
      calls: background,
      clock: replica.clock,
      leaderTerm,
      isLogBlocked: () => replica.isLogBlocked,
      failed: (error) => warn(error, 'proposing lease expiry failed, retrying'),
    });
    const renewals = new Renewals(background, this.#keeper.lessor);
    const acquisition = new LockAcquirer(calls, this.#waits, renewals, (error) =>
      warn(error, 'could not release an abandoned lock wait; it ends with its lease'),
    );
    this.#places = acquisition.places;
    this.leases = new LeaseApi(calls, this.#keeper.lessor, renewals);
    this.locks = new LockApi(calls, acquisition, renewals);
    this.elections = new ElectionApi(calls, acquisition, this.#waits, this.#closed.signal);
    this.barriers = new BarrierApi(calls, acquisition);
    this.counters = new CounterApi(calls);
    this.#shardFeed = new ShardFeed(() => replica.machine);
    this.shards = new ShardApi(background, replica.clock, this.#shardFeed, this.#closed.signal, options.reportLoads);
    this.#shardKeeper = new ShardKeeper({
      calls: background,
      clock: replica.clock,
      failed: (error) => warn(error, 'proposing a step of work sharding failed, retrying'),
    });
    this.watches = new WatchHub({ calls, loading: () => replica.loading });
    const settings = new SettingsReconciler(background, options.store, (error) =>
      warn(error, 'proposing the store settings failed, retrying'),
    );
    const compactor = new HistoryCompactor(background, options.store.keepVersions, (error) =>
      warn(error, 'proposing a compaction failed, retrying'),
    );
    const initialPolicy =
      options.initialPolicy &&
      new InitialPolicy({
        policy: options.initialPolicy,
        access: this.access,
        rules: options.rules,
        now: () => env.now(),
        failed: (error) => warn(error, 'storing the initial access policy failed, retrying'),
      });
    this.fastTick = () => {
      if (this.#closed.signal.aborted) return;
      gate.tick();
      this.#keeper.tick();
      this.#shardKeeper.tick(leaderTerm());
      settings.tick(leaderTerm());
      compactor.tick(leaderTerm());
      if (
        initialPolicy !== null &&
        replica.softState.leader !== null &&
        replica.caughtUp &&
        replica.trust.mark === null
      )
        initialPolicy.tick();
    };
  }

  txn(request: TxnRequest, options?: MutationOptions): Promise<TxnAnswer> {
    return this.#txn.txn(request, options);
  }

  watch(options: WatchOptions = {}): Promise<Watch> {
    return this.watches.open(options);
  }

  async compact(
    revision: number,
    options: MutationOptions = {},
  ): Promise<Written & { readonly compactedRevision: number }> {
    const result = typed(
      await this.#calls.propose({ type: 'compact', revision: checkCount('revision', revision, 1) }, options),
      'compacted',
    );
    return { ...written(result), compactedRevision: result.compactedRevision };
  }

  /** Resolves when the local state may be read. */
  confirm(options: CallOptions): Promise<void> {
    return this.#calls.confirm(options);
  }

  /** Remaining time of leases, by this node's clock. */
  get lessor(): Lessor {
    return this.#keeper.lessor;
  }

  /** Number of locks whose lock delay this node would end if it led. */
  get resting(): number {
    return this.#keeper.lockDelays;
  }

  /** Number of calls that wait for a lock on this node. */
  get lockWaits(): number {
    return this.#waits.size;
  }

  /** Passes on the effects of newly applied entries. */
  applied(effects: readonly Effect[], now: number): void {
    for (const effect of effects) {
      this.#keeper.effect(effect, now);
      if (effect.type === 'lock') {
        this.#waits.effect(effect.effect);
        this.#places.effect(effect.effect);
      } else if (effect.type === 'shards') {
        this.#shardKeeper.effect(effect.effect);
        this.#shardFeed.changed(effect.effect.space);
      }
    }
    this.#places.followPolicy();
    this.watches.catchUp();
  }

  /** Called when a snapshot has replaced the state. */
  stateReplaced(): void {
    this.#keeper.stateReplaced();
    this.#shardFeed.stateReplaced();
    const { coordinator, appliedNumber } = this.#options.replica.machine;
    this.#waits.stateReplaced(coordinator.locks, appliedNumber);
    this.#places.stateReplaced();
    this.watches.stateReplaced();
  }

  /** Wakes all streams and lock waits of a stalled replica, so that they end with its error. */
  stalled(): void {
    this.#waits.interrupt();
    this.wakeStreams();
  }

  /** Wakes all streams, so that they end if the replica has an error for them. */
  wakeStreams(): void {
    this.watches.wakeAll();
    this.#waits.wakeObservers();
    this.#shardFeed.stateReplaced();
  }

  /** Ends watches and observations. */
  stop(): void {
    this.#closed.abort();
    this.#waits.close();
    this.watches.close();
  }
}
