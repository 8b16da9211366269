/** JSON schemas of the answers for dashboards. Part of schemas.ts. */
import { Type, type TSchema } from 'typebox';

import type { StatsColumn } from '../../api/inspect.ts';
import { count, id, leasePrincipal, nullable } from './schema-fields.ts';

const COLUMNS: Readonly<Record<StatsColumn, string>> = {
  writes: 'Writes per second that this member received, however they arrived, without renewals of leases',
  writeP50Ms: 'Median latency; null without such a call',
  writeP99Ms: '99th percentile',
  reads: 'Reads per second',
  readP50Ms: 'Median latency; null without such a call',
  readP99Ms: '99th percentile',
  syncMs: 'Time to sync the log to disk; null if nothing was synced',
  loopDelayMs: 'Longest delay of the event loop',
  bytes: 'Bytes of keys, values and history',
  keys: 'Number of keys',
  locks: 'Number of locks, elections and barriers in use',
  leases: 'Number of leases',
};

const columns = (of: (description: string) => TSchema): Record<string, TSchema> =>
  Object.fromEntries(Object.entries(COLUMNS).map(([name, description]) => [name, of(description)]));

const time = (description: string) => Type.Integer({ description: `${description}, milliseconds since the epoch` });

const StatsSeries = Type.Object(
  {
    stepMs: Type.Integer({ description: 'Length of a step' }),
    endMs: time('End of the last step'),
    ...columns((description) => Type.Array(nullable(Type.Number()), { description })),
  },
  { description: 'Values of equal steps, the oldest first' },
);

const MemberStatus = Type.Object(
  {
    leader: nullable(Type.String({ description: 'Leader that the member knows' })),
    term: Type.Integer(),
    disk: nullable(
      Type.Object(
        { freeBytes: count('Space that the node can still use'), sizeBytes: count('Size of the disk') },
        { description: 'Disk of its data directory; null if unknown' },
      ),
    ),
    queues: Type.Object({
      writes: count('Writes that wait for an answer'),
      reads: count('Linearizable reads that wait for an answer'),
      entries: count('Committed entries that are not applied yet'),
    }),
    unhealthy: Type.Record(Type.String(), Type.Enum(['suspect', 'unreachable']), {
      description: 'The other members that it does not see alive, by name',
    }),
    requests: Type.Optional(
      Type.Array(
        Type.Object({
          principal: Type.String({ description: '(none): full access; (others): all beyond the busiest 50' }),
          rate: Type.Number({ description: 'Requests per second in the last 10 to 20 s' }),
        }),
        { description: 'The busiest first; empty without an access policy' },
      ),
    ),
  },
  { description: 'State of a member, as it reports it' },
);

const MemberStats = Type.Object({
  name: Type.String(),
  id: id('Member id'),
  version: nullable(Type.String({ description: 'Version of its software' })),
  startedMs: nullable(time('Start of its process')),
  appliedIndex: nullable(Type.Integer({ description: 'Last applied position in the log' })),
  roundTripMs: nullable(Type.Number({ description: 'Network round trip to the leader; null on the leader' })),
  now: nullable(
    Type.Object(
      columns((description) => nullable(Type.Number({ description }))),
      { description: 'Last full second; null: the member has not reported for 5 s' },
    ),
  ),
  status: Type.Optional(nullable(Type.Ref('#/components/schemas/MemberStatus'))),
  seconds: Type.Optional(Type.Ref('#/components/schemas/StatsSeries')),
  minutes: Type.Optional(Type.Ref('#/components/schemas/StatsSeries')),
});

const DiskCheckReport = Type.Object({
  bytes: Type.Integer({ description: 'Bytes read so far' }),
  totalBytes: Type.Integer({ description: 'Bytes of all files; it can grow' }),
  records: Type.Integer({ description: 'Records read so far' }),
  damage: Type.Array(Type.String(), {
    description: 'Damage so far: the file, the offset and the reason. The check ends after 20',
  }),
  done: Type.Boolean({ description: 'This is the last report' }),
});

const FindingList = Type.Object({
  findings: Type.Array(
    Type.Object({
      check: Type.String({ description: 'For example voters, disk or backup' }),
      level: Type.Enum(['ok', 'warn', 'fail']),
      message: Type.String(),
      help: nullable(Type.String({ description: 'What to do; null for ok' })),
      alert: Type.Optional(
        Type.String({ description: 'Shipped alert that fires if this lasts. A problem without one is advice' }),
      ),
    }),
  ),
});

const BackupConfirmation = Type.Object({ confirmed: Type.Boolean({ description: 'Always true' }) });

const CellProbe = Type.Object({
  set: Type.String({ description: 'Id of the set of cells' }),
  index: count('Index of the cell, from 0'),
  count: count('Number of cells in the set'),
  isReady: Type.Boolean({ description: 'As GET /readyz says' }),
});

const CellList = Type.Object({
  index: nullable(count("Index of this node's cell; null if its cluster is no cell")),
  cells: Type.Array(
    Type.Object({
      index: count('Index of the cell, from 0'),
      state: Type.Enum(['healthy', 'degraded', 'down', 'unknown'], {
        description:
          'Whether all, some or none of its nodes are ready; unknown: the option cells has no HTTP address of it',
      }),
      nodes: nullable(count('Configured addresses; null if no node of the cell has answered')),
      ready: count('Nodes that are ready'),
      url: nullable(Type.String({ description: 'Address of a node that has answered' })),
    }),
  ),
});

const ClusterStats = Type.Object({
  timeMs: time('Time of this answer'),
  leader: nullable(Type.String({ description: 'Name of the leader' })),
  term: Type.Integer(),
  leaderSinceMs: nullable(time('Begin of its leadership')),
  members: Type.Array(Type.Ref('#/components/schemas/MemberStats')),
});

const ClusterEvent = Type.Object({
  id: count('Grows with each event of a node: about the time in microseconds'),
  key: Type.String({ description: 'Equal on all nodes for the same change, and for no other one' }),
  timeMs: time('Time of the event'),
  node: Type.String({ description: 'Node that has recorded the event' }),
  kind: Type.Enum(['leader', 'member', 'service', 'lock']),
  subject: Type.String({ description: 'Name of the leader, member or lock, or SERVICE/INSTANCE' }),
  detail: Type.Object(
    {
      change: Type.String({
        description:
          'Of a leader: elected (term; tookMs: time without a leader), lost (term: no leader for a second). Of a ' +
          'member: joined (role), promoted, demoted and removed (reason, if --voters has caused it), ' +
          'stopped, unreachable (by: the node that declared it ' +
          'dead), reachable. Of a service, each with service and instance: registered and updated (version, ' +
          'status), status (status, note, before), deregistered. Of an exclusive lock: granted (type: lock or ' +
          'election; token, lease, owner). Of any lock: broken (the same fields, of the former holder)',
      }),
    },
    { additionalProperties: true, description: 'Further fields depend on the change, and stand in parentheses below' },
  ),
});

const EventList = Type.Object({
  events: Type.Array(ClusterEvent),
  next: count('Pass it as after to continue'),
});

const RevisionAnswer = Type.Object({
  revision: nullable(count('Null if this node does not remember the time')),
});

const SummaryHolder = Type.Object({
  token: count('Fencing token'),
  lease: id('Lease of the holder'),
  mode: Type.Enum(['read', 'write']),
  owner: Type.Unknown({ description: 'As given with the request; null for none' }),
  principal: leasePrincipal,
  since: time('Grant, by the clock of the cluster'),
});

const LockSummary = Type.Object(
  {
    name: Type.String(),
    kind: Type.Enum(['lock', 'semaphore', 'election', 'barrier']),
    limit: count('Permits of a semaphore, parties of a barrier, otherwise 1'),
    held: count('Number of holders'),
    waiting: count('Length of the queue'),
    value: nullable(Type.String({ description: 'Value of an election; null for a caller that may not read it' })),
    holder: nullable(SummaryHolder),
    next: nullable(
      Type.Object(
        {
          lease: id('Its lease'),
          mode: Type.Enum(['read', 'write']),
          owner: Type.Unknown(),
          principal: leasePrincipal,
          sinceMs: nullable(time('Begin of its wait, late by up to a minute; null: this node has started since')),
        },
        { description: 'First waiter' },
      ),
    ),
  },
  { description: 'A lock with numbers instead of its queue' },
);

const LockTotals = Type.Object(
  {
    names: count('Names in use'),
    held: count('Names with a holder'),
    contended: count('Names with waiters, without elections'),
    waiting: count('Waiters of all names'),
    kinds: Type.Object(
      {
        lock: count('Locks'),
        semaphore: count('Semaphores'),
        election: count('Elections'),
        barrier: count('Barriers'),
      },
      { description: 'Names in use by kind' },
    ),
  },
  { description: 'Numbers of all names in use' },
);

const ref = (name: string) => Type.Ref(`#/components/schemas/${name}`);

const FeedEvent = Type.Union(
  [
    ref('Cluster'),
    ref('ClusterStats'),
    ref('EventList'),
    ref('ServiceList'),
    Type.Object({ totals: ref('LockTotals'), locks: Type.Array(ref('LockSummary')) }),
    Type.Object({
      key: Type.Unknown({ description: 'The key as text, or an object with key and keyEncoding' }),
      entry: nullable(Type.Union([ref('Entry'), ref('KeyEntry')])),
      revision: count('Revision of the store'),
      truncated: Type.Optional(Type.Literal(true, { description: 'The value has more than 64 KiB, and was left out' })),
    }),
  ],
  {
    description:
      'Depends on the topic: cluster, stats, events, services, locks, key. Stats come every second, and have ' +
      'seconds, minutes and status only at first and when another member begins to report. Events begin with ' +
      'the last 100. Services and locks come at most once a second; locks are the 20 names with the longest ' +
      'queues',
  },
);

const LockSummaryList = Type.Object({
  locks: Type.Array(ref('LockSummary')),
  next: nullable(Type.String({ description: 'Value of after for the next page; null on the last page' })),
  totals: nullable(ref('LockTotals')),
});

const LeaseSummaryList = Type.Object({
  leases: Type.Array(
    Type.Object({
      id: id('Lease id'),
      ttlMs: count('Time to live after each renewal'),
      remainingMs: count('Remaining time, as far as this node knows'),
      owner: Type.Unknown({ description: 'As given with the grant, or a shard instance; null for none' }),
      principal: leasePrincipal,
      keys: count('Number of its keys'),
      locks: count('Number of locks that it holds or waits for'),
    }),
  ),
  next: nullable(id('Value of after for the next page; null on the last page')),
  total: count('Number of all leases'),
});

const CounterList = Type.Object({
  counters: Type.Array(
    Type.Object({
      name: Type.String(),
      value: nullable(Type.Integer({ description: 'Null for a caller that may not read the counter' })),
    }),
  ),
  next: nullable(Type.String({ description: 'Value of after for the next page; null on the last page' })),
  total: nullable(count('Number of all counters; null for a caller without the role monitor')),
});

const usage = {
  keys: count('Number of keys that exist'),
  bytes: count('Bytes of their present versions: key, value and 64 bytes each'),
  historyBytes: count('Bytes of their superseded versions and deletions'),
};

const KeyUsage = Type.Object({
  ...usage,
  omitted: count('Number of further folders and keys, which the totals include'),
  largest: Type.Array(
    Type.Object({
      prefix: Type.String({ description: 'A folder, or a key that is in no folder' }),
      keyEncoding: Type.Optional(Type.Literal('base64url', { description: 'Present if the prefix is not UTF-8' })),
      ...usage,
    }),
    { description: 'By bytes plus historyBytes, the largest first' },
  ),
});

export const INSPECT_SCHEMAS = {
  KeyUsage,
  BackupConfirmation,
  FindingList,
  CounterList,
  LeaseSummaryList,
  LockSummaryList,
  CellList,
  CellProbe,
  ClusterStats,
  DiskCheckReport,
  EventList,
  FeedEvent,
  LockSummary,
  LockTotals,
  MemberStats,
  MemberStatus,
  RevisionAnswer,
  StatsSeries,
} as const;
