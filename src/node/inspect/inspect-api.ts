/** `node.inspect`: read-only calls for dashboards. */
import { DEFAULT_PAGE, MAX_PAGE } from '../../api/limits.ts';
import { invalid } from '../../errors.ts';
import type { KeyUsage } from '../../kv/usage.ts';
import type { Space } from '../../shard/space.ts';
import type { MemberRecord } from '../../machine/types.ts';
import { checkCount, checkLeaseId } from '../api/argument-checks.ts';
import type { RequestHandler } from '../api/request-handler.ts';
import type { Environment } from '../platform/env.ts';
import type { Replica } from '../replica/replica.ts';
import type { StateClockOffset } from '../replica/state-clock-offset.ts';
import { VisibleDetails } from '../api/access/visible-details.ts';
import type { Lessor } from '../api/lessor.ts';
import { ownerOfLease, principalOfLease } from '../api/lease-api.ts';
import { checkSpace, noSpace } from '../api/shards/shard-api.ts';
import type { CallOptions, Key } from '../../api/calls.ts';
import type {
  ClusterStats,
  EventsAnswer,
  EventsOptions,
  Inspection,
  CountersAnswer,
  KeyVersions,
  LeasesAnswer,
  LocksAnswer,
  LocksOptions,
  MemberStats,
  MemberStatus,
  PageOptions,
  PastShardOwner,
  StatsOptions,
  UsageOptions,
  VersionsOptions,
} from '../../api/inspect.ts';
import type { EntryTimes } from './entry-times.ts';
import { EVENT_KINDS, type EventLog } from './event-log.ts';
import type { EventRecorder } from './event-recorder.ts';
import { measureUsage } from './key-usage.ts';
import { summarizeLocks, withoutOwners } from './lock-summaries.ts';
import type { ReportedStatus } from './member-status.ts';
import type { NodeStats } from './node-stats.ts';
import { valuesOf, type Series } from './series.ts';
import type { ShardHistory } from './shard-history.ts';
import type { ShardLoads } from './shard-loads.ts';
import type { StatsExchange } from './stats-exchange.ts';

export interface InspectApiOptions {
  readonly env: Pick<Environment, 'wallTime'>;
  /** Id of this node. */
  readonly id: string;
  readonly replica: Replica;
  readonly calls: RequestHandler;
  readonly lessor: () => Lessor;
  readonly stateClockOffset: Pick<StateClockOffset, 'check'>;
  readonly times: EntryTimes;
  readonly stats: NodeStats;
  readonly exchange: StatsExchange;
  readonly events: EventLog;
  /** Status of this node. */
  status(): ReportedStatus;
  readonly shardLoads: ShardLoads;
  readonly shardHistory: ShardHistory;
  readonly recorder: EventRecorder;
  /** Software version of a member; null if unknown. */
  versionOf(id: string): string | null;
}

export class InspectApi implements Inspection {
  readonly #options: InspectApiOptions;

  constructor(options: InspectApiOptions) {
    this.#options = options;
  }

  async stats({ series = true, status = true, signal }: StatsOptions = {}): Promise<ClusterStats> {
    signal?.throwIfAborted();
    const { env, exchange, replica } = this.#options;
    await exchange.read();
    const { leader } = replica.softState;
    const members = replica.machine.members.map((member) => this.#member(member, series, status));
    return {
      timeMs: Math.round(env.wallTime()),
      leader: replica.machine.members.find(({ id }) => id === leader)?.name ?? null,
      term: replica.term,
      leaderSinceMs: this.leaderSinceMs,
      members: members.filter((member) => member !== null),
    };
  }

  // oxlint-disable-next-line typescript/require-await -- what it throws is a rejection
  async events({ after, kind, limit = MAX_PAGE, signal }: EventsOptions = {}): Promise<EventsAnswer> {
    signal?.throwIfAborted();
    if (kind !== undefined && !EVENT_KINDS.includes(kind)) {
      throw invalid(`kind must be one of ${EVENT_KINDS.join(', ')}, not ${kind as string}`);
    }
    const { events: log } = this.#options;
    const events = log.read({
      after: after === undefined ? null : checkCount('after', after),
      kind: kind ?? null,
      limit: checkCount('limit', limit, 1, MAX_PAGE),
    });
    const visible = this.#visible;
    return { events: events.map((event) => visible.event(event)), next: events.at(-1)?.id ?? after ?? log.lastId };
  }

  async versions(given: Key, options: VersionsOptions = {}): Promise<KeyVersions> {
    const { calls } = this.#options;
    const key = calls.keys.key(given);
    const limit = checkCount('limit', options.limit ?? DEFAULT_PAGE, 1, MAX_PAGE);
    await calls.confirm(options);
    const { machine } = calls;
    const { kv, revision } = machine;
    const { versions, more } = kv.versions(key, limit);
    const dated = versions.map(({ author, ...version }) => ({
      ...version,
      modifiedMs: machine.timeOfRevision(version.modRevision),
      modifiedBy: author,
    }));
    return { revision, compactedRevision: kv.compactedRevision, versions: dated, more };
  }

  async revisionAt(timeMs: number, options: CallOptions = {}): Promise<{ readonly revision: number | null }> {
    const { calls } = this.#options;
    checkCount('timeMs', timeMs);
    await calls.confirm(options);
    this.#options.stateClockOffset.check();
    return { revision: calls.machine.revisionAt(timeMs) };
  }

  usage(options: UsageOptions = {}): Promise<KeyUsage> {
    return measureUsage(this.#options.calls, options);
  }

  async locks(options: LocksOptions = {}): Promise<LocksAnswer> {
    const { calls } = this.#options;
    const limit = checkCount('limit', options.limit ?? DEFAULT_PAGE, 1, MAX_PAGE);
    await calls.confirm(options);
    const visible = this.#visible;
    const answer = summarizeLocks(calls.machine.coordinator.locks, { ...options, limit }, this.#options.times);
    const named = <T extends { readonly lease: string }>(one: T | null): T | null =>
      one && { ...one, ...principalOfLease(one.lease, calls.machine) };
    const locks = answer.locks.map((lock) => {
      const { holder, next } = visible.hasOwnersOf(lock.name) ? lock : withoutOwners(lock);
      const value = visible.hasValueOf(lock.name) ? lock.value : null;
      return { ...lock, value, holder: named(holder), next: named(next) };
    });
    return { ...answer, locks, totals: visible.hasTotals ? answer.totals : null };
  }

  get #visible(): VisibleDetails {
    return VisibleDetails.by(this.#options.calls.machine.access);
  }

  async leases({ after, limit = DEFAULT_PAGE, ...options }: PageOptions = {}): Promise<LeasesAnswer> {
    const { calls } = this.#options;
    checkCount('limit', limit, 1, MAX_PAGE);
    const first = after === undefined ? null : checkLeaseId(after);
    await calls.confirm(options);
    const { kv, coordinator } = calls.machine;
    const lessor = this.#options.lessor();
    const now = calls.env.now();
    const visible = this.#visible;
    const found = coordinator.leases.list(first, limit + 1);
    const leases = found.slice(0, limit).map((lease) => {
      const { id, ttlMs, remainingMs } = lease;
      return {
        id,
        ttlMs,
        remainingMs: lessor.remainingMs(id, now) ?? remainingMs,
        owner: visible.ownerOfLease(lease, ownerOfLease(lease, coordinator)),
        ...principalOfLease(id, calls.machine),
        keys: kv.keyCountOf(id),
        locks: coordinator.locks.countOf(id),
      };
    });
    return { leases, next: found.length > limit ? leases.at(-1)!.id : null, total: coordinator.leaseCount };
  }

  async counters(options: PageOptions & { readonly prefix?: string } = {}): Promise<CountersAnswer> {
    const { calls } = this.#options;
    const { after = null, limit = DEFAULT_PAGE, prefix = '' } = options;
    checkCount('limit', limit, 1, MAX_PAGE);
    await calls.confirm(options);
    const { counters: table, counterCount: total } = calls.machine.coordinator;
    const found = table.names(prefix, after, limit + 1);
    const visible = this.#visible;
    const names = found.slice(0, limit);
    const counters = names.map((name) => ({ name, value: visible.hasValueOf(name) ? table.get(name) : null }));
    const next = found.length > limit ? counters.at(-1)!.name : null;
    return { counters, next, total: visible.hasTotals ? total : null };
  }

  async shardLoads(space: string, { signal }: CallOptions = {}): Promise<{ loads: (number | null)[] }> {
    signal?.throwIfAborted();
    this.#space(space);
    const { shardLoads } = this.#options;
    await shardLoads.read(space);
    const loads = this.#space(space).shards.map(({ owner }, shard) => {
      const reported = owner === 0 ? null : shardLoads.of(owner);
      return reported === null ? null : (reported.get(shard) ?? 0);
    });
    return { loads };
  }

  // oxlint-disable-next-line typescript/require-await -- what it throws is a rejection
  async shardHistory(
    space: string,
    shard: number,
    { signal }: CallOptions = {},
  ): Promise<{ owners: readonly PastShardOwner[] }> {
    signal?.throwIfAborted();
    checkCount('shard', shard, 0, this.#space(space).record.shards - 1);
    return { owners: this.#options.shardHistory.of(space, shard) };
  }

  #space(name: string): Space {
    const found = this.#options.replica.machine.coordinator.shards.table.get(checkSpace(name));
    if (found === undefined) throw noSpace(name);
    return found;
  }

  /** Begin of the leadership, as the leader reports it, else as this node has seen it. */
  get leaderSinceMs(): number | null {
    const { exchange, recorder, replica } = this.#options;
    const { leader } = replica.softState;
    const reported = leader === null ? null : exchange.of(leader);
    return (reported?.isFresh === true ? reported.leaderSinceMs : null) ?? recorder.leaderSinceMs;
  }

  #member({ id, name }: MemberRecord, series: boolean, hasStatus: boolean): MemberStats | null {
    const { exchange, replica, stats } = this.#options;
    const version = this.#options.versionOf(id);
    if (id === this.#options.id) {
      const { startedMs, roundTripMs } = exchange;
      const { appliedIndex } = replica.machine;
      return {
        name,
        id,
        version,
        startedMs,
        appliedIndex,
        roundTripMs,
        ...measured(stats, true, series),
        ...(hasStatus && { status: this.#named(this.#options.status()) }),
      };
    }
    const reported = exchange.of(id);
    if (reported === null) return null;
    const { startedMs, appliedIndex, roundTripMs, isFresh } = reported;
    const status = isFresh ? this.#named(reported.status) : null;
    return {
      name,
      id,
      version,
      startedMs,
      appliedIndex,
      roundTripMs,
      ...measured(reported, isFresh, series),
      ...(hasStatus && { status }),
    };
  }

  /** Replaces the ids of members by their names. */
  #named(reported: ReportedStatus): MemberStatus {
    const { leader, unhealthy, stillLinked: _, ...status } = reported;
    const names = new Map(this.#options.replica.machine.members.map(({ id, name }) => [id, name]));
    const others = [...unhealthy].map(([id, health]) => [names.get(id) ?? id, health] as const);
    return {
      ...status,
      leader: leader === null ? null : (names.get(leader) ?? leader),
      unhealthy: Object.fromEntries(others),
    };
  }
}

function measured(
  { seconds, minutes }: { readonly seconds: Series; readonly minutes: Series },
  isFresh: boolean,
  series: boolean,
): Pick<MemberStats, 'now' | 'seconds' | 'minutes'> {
  const { last } = seconds;
  const now = last === null || !isFresh ? null : valuesOf(last);
  return series ? { now, seconds: seconds.toJSON(), minutes: minutes.toJSON() } : { now };
}
