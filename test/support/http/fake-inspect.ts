/** `inspect` of the fake node, with the load of one member. */
import type {
  EventsAnswer,
  CountersAnswer,
  LeasesAnswer,
  LocksAnswer,
  LocksOptions,
  PageOptions,
  PastShardOwner,
  StatsValues,
  VersionsOptions,
} from '../../../src/api/inspect.ts';
import type {
  CallOptions,
  ClusterStats,
  EventsOptions,
  Inspection,
  Key,
  KeyVersions,
  StatsOptions,
} from '../../../src/api/kvorum-node.ts';
import type { UsageOptions } from '../../../src/api/inspect.ts';
import type { KeyUsage } from '../../../src/kv/usage.ts';
import type { Enter } from './fake-node.ts';

const NOW = 1_800_000_000_000;

const VALUES: StatsValues = {
  writes: 120,
  writeP50Ms: 1.9,
  writeP99Ms: 4.1,
  reads: 0,
  readP50Ms: null,
  readP99Ms: null,
  syncMs: 0.8,
  loopDelayMs: 0.2,
  bytes: 4096,
  keys: 7,
  locks: 1,
  leases: 2,
};

const columns = Object.fromEntries(Object.entries(VALUES).map(([name, value]) => [name, [value]])) as Record<
  keyof StatsValues,
  (number | null)[]
>;

export class FakeInspect implements Inspection {
  readonly #enter: Enter;

  constructor(enter: Enter) {
    this.#enter = enter;
  }

  async events(options: EventsOptions = {}): Promise<EventsAnswer> {
    const scripted = await this.#enter('inspect.events', [], options);
    if (scripted !== undefined) return scripted as EventsAnswer;
    const detail = { change: 'elected', term: 3, tookMs: 340 };
    const event = {
      id: NOW * 1000,
      key: 'elected-3',
      timeMs: NOW,
      node: 'n1',
      kind: 'leader',
      subject: 'n1',
      detail,
    } as const;
    return { events: (options.after ?? 0) < event.id ? [event] : [], next: event.id };
  }

  async versions(key: Key, options: VersionsOptions = {}): Promise<KeyVersions> {
    const scripted = await this.#enter('inspect.versions', [key], options);
    if (scripted !== undefined) return scripted as KeyVersions;
    const put = {
      createRevision: 9,
      modRevision: 9,
      version: 1,
      lease: null,
      size: 34,
      modifiedMs: NOW,
      modifiedBy: 'orders',
    };
    const deletion = {
      createRevision: 7,
      modRevision: 7,
      version: 0,
      lease: null,
      size: 0,
      modifiedMs: null,
      modifiedBy: null,
    };
    return { revision: 9, compactedRevision: 0, versions: [put, deletion], more: false };
  }

  async locks(options: LocksOptions = {}): Promise<LocksAnswer> {
    const scripted = await this.#enter('inspect.locks', [], options);
    if (scripted !== undefined) return scripted as LocksAnswer;
    const holder = { token: 7, lease: '41', mode: 'write', owner: 'billing-2', since: NOW } as const;
    const next = { lease: '42', mode: 'write', owner: null, sinceMs: NOW } as const;
    const lock = { name: 'invoice', kind: 'lock', limit: 1, held: 1, waiting: 4, value: null, holder, next } as const;
    const kinds = { lock: 1, semaphore: 0, election: 0, barrier: 0 };
    return { locks: [lock], next: null, totals: { names: 1, held: 1, contended: 1, waiting: 4, kinds } };
  }

  async leases(options: PageOptions = {}): Promise<LeasesAnswer> {
    const scripted = await this.#enter('inspect.leases', [], options);
    if (scripted !== undefined) return scripted as LeasesAnswer;
    const lease = { id: '41', ttlMs: 15_000, remainingMs: 12_000, owner: 'billing-2', keys: 3, locks: 1 };
    return { leases: [lease], next: null, total: 1 };
  }

  async counters(options: PageOptions = {}): Promise<CountersAnswer> {
    const scripted = await this.#enter('inspect.counters', [], options);
    if (scripted !== undefined) return scripted as CountersAnswer;
    return { counters: [{ name: 'visits', value: 7 }], next: null, total: 1 };
  }

  async revisionAt(timeMs: number, options: CallOptions = {}): Promise<{ revision: number | null }> {
    const scripted = await this.#enter('inspect.revisionAt', [timeMs], options);
    return (scripted as { revision: number | null } | undefined) ?? { revision: 7 };
  }

  async shardLoads(space: string, options: CallOptions = {}): Promise<{ loads: (number | null)[] }> {
    const scripted = await this.#enter('inspect.shardLoads', [space], options);
    return (scripted as { loads: number[] } | undefined) ?? { loads: [12.5, 0, null] };
  }

  async usage(options: UsageOptions = {}): Promise<KeyUsage> {
    const scripted = await this.#enter('inspect.usage', [], options);
    const usage = { keys: 2, bytes: 150, historyBytes: 75 };
    return (scripted as KeyUsage | undefined) ?? { ...usage, omitted: 0, largest: [{ prefix: 'a/', ...usage }] };
  }

  async shardHistory(
    space: string,
    shard: number,
    options: CallOptions = {},
  ): Promise<{ owners: readonly PastShardOwner[] }> {
    const scripted = await this.#enter('inspect.shardHistory', [space, shard], options);
    const owner = { instance: 'shop-1', lease: '61', token: NOW * 1000 - 60_000_000, endMs: NOW, end: 'left' } as const;
    return (scripted as { owners: PastShardOwner[] } | undefined) ?? { owners: [owner] };
  }

  async stats(options: StatsOptions = {}): Promise<ClusterStats> {
    const scripted = await this.#enter('inspect.stats', [], options);
    if (scripted !== undefined) return scripted as ClusterStats;
    const series = {
      seconds: { stepMs: 1000, endMs: NOW, ...columns },
      minutes: { stepMs: 60_000, endMs: NOW, ...columns },
    };
    const member = { name: 'n1', id: '101', version: '0.3.0', startedMs: NOW - 60_000, appliedIndex: 9 };
    const status = {
      leader: 'n1',
      term: 3,
      disk: { freeBytes: 42_949_672_960, sizeBytes: 64_424_509_440 },
      queues: { writes: 2, reads: 0, entries: 0 },
      unhealthy: {},
      requests: [],
    };
    return {
      timeMs: NOW,
      leader: 'n1',
      term: 3,
      leaderSinceMs: NOW - 50_000,
      members: [
        {
          ...member,
          roundTripMs: null,
          now: VALUES,
          ...(options.status !== false && { status }),
          ...(options.series === false ? {} : series),
        },
      ],
    };
  }
}
