/** Observes a node for dashboards: puts together what `node.inspect` needs. */
import type { RequestRate } from '../../api/request-rates.ts';
import type { Messenger } from '../peers/messenger.ts';
import type { NodeContext } from '../peers/node-context.ts';
import type { Lessor } from '../api/lessor.ts';
import { RequestHandler } from '../api/request-handler.ts';
import type { Replica } from '../replica/replica.ts';
import type { StateClockOffset } from '../replica/state-clock-offset.ts';
import type { Limits } from '../../api/kvorum-node.ts';
import type { MemberPart } from '../types/member-part.ts';
import { VERSION, versionsOf } from '../types/versions.ts';
import { InspectApi } from './inspect-api.ts';
import { EntryTimes } from './entry-times.ts';
import { EventLog } from './event-log.ts';
import { EventRecorder } from './event-recorder.ts';
import { StatusReporter, type UnhealthyMembers } from './member-status.ts';
import { NodeStats } from './node-stats.ts';
import { ShardHistory } from './shard-history.ts';
import { ShardLoads } from './shard-loads.ts';
import { StatsExchange } from './stats-exchange.ts';

export interface InspectorOptions extends Pick<NodeContext, 'env' | 'identity' | 'name' | 'store' | 'transport'> {
  readonly replica: Replica;
  readonly messenger: Messenger;
  readonly limits: Limits;
  /** Remaining time of leases. */
  readonly lessor: () => Lessor;
  /** Members that this node does not see alive. */
  readonly unhealthy: () => UnhealthyMembers;
  /** Recent requests by principal. */
  readonly requests: () => readonly RequestRate[];
  readonly stateClockOffset: Pick<StateClockOffset, 'check'>;
  /** Interval of `tick`. */
  readonly tickMs: number;
}

export class Inspector implements MemberPart {
  /** Takes the durations of calls. */
  readonly stats: NodeStats;
  readonly exchange: StatsExchange;
  readonly shardLoads: ShardLoads;
  readonly inspect: InspectApi;
  readonly #times = new EntryTimes();
  readonly #recordTime: () => void;
  /** Is told what happens in the cluster. */
  readonly recorder: EventRecorder;

  constructor(options: InspectorOptions) {
    const { env, identity, name, store, transport, replica, limits, lessor, tickMs, unhealthy, requests } = options;
    const { messenger } = options;
    const { id: ownId } = identity;
    this.#recordTime = () => this.#times.record(replica.machine.appliedNumber, Math.round(env.wallTime()));
    this.#recordTime();
    const events = new EventLog(name);
    const shardHistory = new ShardHistory();
    this.recorder = new EventRecorder({ log: events, shardHistory, replica, wallTime: () => env.wallTime() });
    this.stats = new NodeStats({
      tickMs,
      wallTime: () => env.wallTime(),
      levels: () => {
        const { kv, coordinator } = replica.machine;
        const { leaseCount: leases, locks } = coordinator;
        return { bytes: kv.bytes, keys: kv.keyCount, locks: locks.totals.counts.names, leases };
      },
      syncs: () => store.stats(),
    });
    const leads = (): boolean => replica.softState.role === 'leader';
    const shards = () => replica.machine.coordinator.shards.table;
    this.shardLoads = new ShardLoads({
      env,
      messenger,
      leasesOf: (space) => shards().get(space)?.instances.keys() ?? [],
      hasInstance: (lease) => shards().spaceOf(lease) !== undefined,
    });
    const isLinked = (id: string): boolean => messenger.isLinked(id);
    const reporter = new StatusReporter({ env, replica, store, unhealthy, isLinked, requests });
    const status = () => reporter.status();
    this.exchange = new StatsExchange({
      env,
      status,
      own: this.stats,
      messenger,
      otherLeader: () => (leads() ? null : replica.softState.leader),
      leadsSinceMs: () => (leads() ? this.recorder.leaderSinceMs : null),
      appliedIndex: () => replica.machine.appliedIndex,
    });
    this.inspect = new InspectApi({
      env,
      id: ownId,
      replica,
      calls: new RequestHandler(replica, env, limits),
      lessor,
      stateClockOffset: options.stateClockOffset,
      times: this.#times,
      stats: this.stats,
      exchange: this.exchange,
      shardLoads: this.shardLoads,
      shardHistory,
      status,
      events,
      recorder: this.recorder,
      versionOf: (id) => {
        if (id === ownId) return VERSION;
        const peer = transport.peer(id);
        return peer === undefined ? null : versionsOf(peer.hello).version;
      },
    });
  }

  configurationChanged(): void {
    this.recorder.configurationChanged();
  }

  stateReplaced(): void {
    this.recorder.stateReplaced();
  }

  /** Ends the waits of readers. */
  stop(): void {
    this.exchange.close();
    this.shardLoads.close();
  }

  tick(): void {
    this.exchange.tick();
    this.#recordTime();
    this.recorder.tick();
  }
}
