/**
 * JSON schemas of the API, which are the components of the OpenAPI document. Schemas of requests
 * are generated from the fields that parse them.
 */
import { Type } from 'typebox';

import { ARGUMENT_FIELDS, OPTION_FIELDS } from '../../api/fields.ts';
import { bodySpec } from './body-fields.ts';
import { MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import { ERRORS, type ErrorCode } from '../../errors.ts';
import { schemaOf, type BodySpec } from '../request/body.ts';
import {
  Member,
  MemberList,
  Cluster,
  UpgradeAnswer,
  TransferAnswer,
  MemberAnswer,
  RemovedAnswer,
  JoinToken,
} from './cluster-schemas.ts';
import { ACCESS_SCHEMAS } from './access-schemas.ts';
import {
  DhtLookup,
  DhtNode,
  DhtPeer,
  DhtProviders,
  DhtPutAnswer,
  DhtSearch,
  DhtStep,
  DhtValue,
} from './dht-schemas.ts';
import { BATCH, BatchAnswer } from './batch-schemas.ts';
import { INSPECT_SCHEMAS } from './inspect-schemas.ts';
import { count, id, nullable, revision, leasePrincipal } from './schema-fields.ts';
import { SERVICE_SCHEMAS } from './service-schemas.ts';
import {
  ADD_MEMBER,
  COMPACT,
  MOVE_SHARD,
  REPLACE_MEMBER,
  REGISTER,
  REPORT,
  SYNC_SHARDS,
  TRANSFER,
  TXN_ADD,
  TXN_DELETE,
  TXN_GET,
  TXN_NUMBER,
  TXN_PUT,
  TXN_RANGE,
} from './requests.ts';

const keyFields = {
  key: Type.String({ description: 'The key as text, or in the encoding of keyEncoding' }),
  keyEncoding: Type.Optional(Type.Literal('base64url', { description: 'Present only if the key is not UTF-8 text' })),
};

const versionFields = {
  createRevision: revision('Revision of the put that created the key'),
  modRevision: revision('Revision of the last put: the number in its ETag'),
  version: count('Number of puts since the key was created, with the first one'),
  lease: nullable(id('Lease of the key, which is deleted when the lease ends')),
};

export const Entry = Type.Object(
  {
    ...keyFields,
    value: Type.String({ description: 'In the encoding of encoding' }),
    encoding: Type.Enum(['utf8', 'base64'], { description: 'utf8 whenever the value is valid UTF-8' }),
    ...versionFields,
    contentType: Type.String({ description: 'As given with the put, else application/octet-stream' }),
  },
  { description: 'A key with its value' },
);

export const KeyEntry = Type.Object(
  { ...keyFields, ...versionFields, size: Type.Optional(count('Bytes of the value. Only in lists')) },
  { description: 'An entry without its value' },
);

const modifiedMs = nullable(
  Type.Integer({
    description:
      'Time of the change in milliseconds since 1970, early by up to a minute. Null after a day, or if the node has started since',
  }),
);

const modifiedBy = nullable(
  Type.String({
    description:
      'Principal that made the change. Null without an access policy, for a caller with full access, and for the end of a lease',
  }),
);

const changeFields = { modifiedMs, modifiedBy };

export const KeyVersions = Type.Object(
  {
    revision: revision('Revision of the store'),
    compactedRevision: revision('Oldest revision that can be read'),
    versions: Type.Array(
      Type.Union([
        Type.Object({
          type: Type.Literal('put'),
          ...versionFields,
          size: count('Bytes of the value'),
          ...changeFields,
        }),
        Type.Object({
          type: Type.Literal('delete'),
          modRevision: revision('Revision of the deletion'),
          ...changeFields,
        }),
      ]),
      { description: 'Newest first' },
    ),
    more: Type.Boolean({ description: 'There are older versions' }),
  },
  { description: 'Kept versions of a key, with versions=true' },
);

const Folder = Type.Object({
  prefix: Type.String({ description: 'Prefix of the keys, as text or in the encoding of keyEncoding' }),
  keyEncoding: keyFields.keyEncoding,
  count: count('Number of keys with the prefix'),
});

export const PutAnswer = Type.Object({
  revision: revision('Revision of this write'),
  created: Type.Boolean({ description: 'True when the key did not exist before' }),
  prev: Type.Optional(nullable(Type.Ref('#/components/schemas/Entry'))),
});

export const DeleteAnswer = Type.Object({
  revision: revision('Revision of this deletion; the current one when nothing was deleted'),
  deleted: count('Keys deleted'),
  prev: Type.Optional(nullable(Type.Ref('#/components/schemas/Entry'))),
});

const isLocal = Type.Optional(
  Type.Boolean({ description: 'True if Kvorum-Min-Revision has let the member read its own state' }),
);

export const ListAnswer = Type.Object({
  revision: revision('Revision that the list is of'),
  isLocal,
  entries: Type.Array(Type.Union([Type.Ref('#/components/schemas/Entry'), Type.Ref('#/components/schemas/KeyEntry')])),
  count: count('All keys of the range at that revision, also those on other pages'),
  nextCursor: nullable(Type.String({ description: 'Opaque; null on the last page' })),
  folders: Type.Optional(Type.Array(Folder, { description: 'Only with delimiter' })),
});

// --- transactions --------------------------------------------------------------------------------

const operator = Type.Enum(['=', '!=', '<', '>']);
const strict = { additionalProperties: false };
const of = (name: string, spec: BodySpec, description: string) =>
  Type.Object({ [name]: schemaOf(spec, description) }, strict);

const TxnCompare = Type.Union(
  [
    Type.Object(
      {
        key: Type.String(),
        keyEncoding: Type.Optional(Type.Enum(['utf8', 'base64url'])),
        target: Type.Enum(['version', 'createRevision', 'modRevision']),
        op: operator,
        value: count('A missing key counts as 0'),
      },
      strict,
    ),
    Type.Object(
      {
        key: Type.String(),
        keyEncoding: Type.Optional(Type.Enum(['utf8', 'base64url'])),
        target: Type.Literal('value'),
        op: operator,
        value: Type.String({ description: 'For a missing key only != holds' }),
        encoding: Type.Optional(Type.Enum(['utf8', 'base64'])),
      },
      strict,
    ),
    Type.Object(
      {
        key: Type.String(),
        keyEncoding: Type.Optional(Type.Enum(['utf8', 'base64url'])),
        target: Type.Literal('lease'),
        op: operator,
        value: nullable(id('Compared as a number, null as 0')),
      },
      strict,
    ),
    Type.Object(
      {
        lock: Type.String({ description: 'Name of a lock' }),
        target: Type.Literal('token'),
        op: operator,
        value: count('A lock without a holder counts as 0'),
      },
      strict,
    ),
    Type.Object(
      {
        space: Type.String({ description: 'Name of a shard space' }),
        shard: count('Number of the shard'),
        target: Type.Literal('shard'),
        op: Type.Literal('='),
        value: count('Token of the owner. A shard without an owner has none'),
      },
      strict,
    ),
    Type.Object(
      {
        prefix: Type.Optional(Type.String({ description: 'All keys with this prefix, in place of start and end' })),
        start: Type.Optional(Type.String()),
        end: Type.Optional(Type.String()),
        keyEncoding: Type.Optional(Type.Enum(['utf8', 'base64url'])),
        target: Type.Literal('range'),
        op: Type.Literal('='),
        value: count('Revision after which no key of the range was written or deleted. False if it is compacted'),
      },
      strict,
    ),
    Type.Object(
      {
        key: Type.String({ description: 'Key that must hold a safe integer as JSON. A missing key counts as 0' }),
        keyEncoding: Type.Optional(Type.Enum(['utf8', 'base64url'])),
        target: Type.Literal('number'),
        min: Type.Optional(TXN_NUMBER.min.schema),
        max: Type.Optional(TXN_NUMBER.max.schema),
      },
      strict,
    ),
  ],
  { description: 'One condition' },
);

const TxnOperation = Type.Union(
  [
    of('put', TXN_PUT, 'Write a value'),
    of('delete', TXN_DELETE, 'Delete a key, or all keys of a range'),
    of('get', TXN_GET, 'Read a key; sees what the operations before it wrote'),
    of('range', TXN_RANGE, 'Read a range of keys; needs prefix or start'),
    of('add', TXN_ADD, 'Add to the integer of a key, which keeps its lease. The response is that of a put'),
  ],
  { description: 'One operation' },
);

export const TxnRequest = Type.Object(
  {
    if: Type.Optional(Type.Array(Type.Ref('#/components/schemas/TxnCompare'), { maxItems: MAX_TXN_OPERATIONS })),
    then: Type.Optional(Type.Array(Type.Ref('#/components/schemas/TxnOperation'), { maxItems: MAX_TXN_OPERATIONS })),
    else: Type.Optional(Type.Array(Type.Ref('#/components/schemas/TxnOperation'), { maxItems: MAX_TXN_OPERATIONS })),
  },
  strict,
);

const entry = Type.Ref('#/components/schemas/Entry');
const entryOrKey = Type.Union([entry, Type.Ref('#/components/schemas/KeyEntry')]);

export const TxnAnswer = Type.Object({
  succeeded: Type.Boolean({ description: 'True when every condition held' }),
  revision: revision('Revision of the writes; the current one if nothing was written'),
  isLocal,
  responses: Type.Array(
    Type.Union([
      Type.Object({ put: Type.Object({ prev: Type.Optional(nullable(entry)) }) }),
      Type.Object({ delete: Type.Object({ deleted: count('Keys deleted'), prev: Type.Optional(nullable(entry)) }) }),
      Type.Object({ get: nullable(entry) }),
      Type.Object({
        range: Type.Object({ entries: Type.Array(entryOrKey), count: count('Number of keys in the range') }),
      }),
    ]),
    { description: 'In the order of the operations' },
  ),
});

export const CompactAnswer = Type.Object({ compactedRevision: revision('The oldest revision that can be read') });

// --- watches -------------------------------------------------------------------------------------

export const WatchEvents = Type.Object(
  {
    revision: revision('All changes up to this revision were sent'),
    events: Type.Optional(
      Type.Array(
        Type.Intersect([
          Type.Object({ type: Type.Enum(['put', 'delete']) }),
          entry,
          Type.Object({ prev: Type.Optional(nullable(entry)) }),
        ]),
      ),
    ),
  },
  { description: 'The data of an event: what one revision changed. Of a progress event: the revision alone' },
);

// --- leases --------------------------------------------------------------------------------------

const lease = id('Lease id');
const ttlMs = count('Time to live, in milliseconds');
const owner = Type.Unknown({ description: 'As given, null for none' });
const token = Type.Integer({ minimum: 1, description: 'Fencing token: larger than that of every earlier holder' });
const next = nullable(Type.String({ description: 'Value of after for the next page; null on the last page' }));

export const LeaseAnswer = Type.Object({ id: lease, ttlMs });

export const Lease = Type.Object({
  id: lease,
  ttlMs,
  remainingMs: count('Time until the lease expires, as far as this node knows'),
  owner: Type.Unknown({ description: 'As given, null for none. Of a shard instance: {"shardSpace","instance"}' }),
  principal: leasePrincipal,
  keys: Type.Array(
    Type.Union([Type.String(), Type.Object({ key: Type.String(), keyEncoding: Type.Literal('base64url') })]),
    { description: 'Keys of the lease, at most 1000, in order; a key that is not UTF-8 is an object' },
  ),
  locks: Type.Array(Type.String(), { description: 'Names that it holds or waits for' }),
});

export const LeaseList = Type.Union([
  Type.Object({ leases: Type.Array(Type.Ref('#/components/schemas/Lease')), next }),
  Type.Ref('#/components/schemas/LeaseSummaryList'),
]);

// --- locks, elections, barriers, counters --------------------------------------------------------

const name = Type.String();
const mode = Type.Enum(['read', 'write']);

export const LockAnswer = Type.Object({ name, token, lease, ttlMs });

export const RenewAnswer = Type.Object({ ttlMs });

export const ReleaseAnswer = Type.Object({
  released: Type.Boolean({ description: 'False: it did not hold the lock (any more)' }),
});

export const Holder = Type.Object({
  token,
  lease,
  mode,
  owner,
  principal: leasePrincipal,
  since: count('Milliseconds since the epoch'),
});

export const Lock = Type.Object({
  name,
  kind: Type.Enum(['lock', 'semaphore', 'election', 'barrier']),
  limit: count('Permits of a semaphore, parties of a barrier, otherwise 1'),
  holders: Type.Array(Type.Ref('#/components/schemas/Holder')),
  queue: Type.Array(Type.Object({ lease, mode, owner, principal: leasePrincipal }), {
    description: 'First come, first served',
  }),
});

export const LockList = Type.Union([
  Type.Object({ locks: Type.Array(Type.Ref('#/components/schemas/Lock')), next }),
  Type.Ref('#/components/schemas/LockSummaryList'),
]);

export const BreakAnswer = Type.Object({ broken: count('Number of holders that have lost the lock') });

export const ProclaimAnswer = Type.Object({ proclaimed: Type.Literal(true) });

export const ResignAnswer = Type.Object({
  resigned: Type.Boolean({ description: 'False: it did not lead (any more)' }),
});

export const Election = Type.Object({
  name,
  leader: nullable(Type.Object({ lease, owner })),
  value: nullable(Type.String({ description: 'Value that the leader publishes' })),
  token: nullable(token),
});

export const Barrier = Type.Object({
  name,
  parties: count('Number that must enter'),
  entered: count('Number that have entered'),
});

export const Counter = Type.Object({ name, value: Type.Integer() });

// --- shard spaces --------------------------------------------------------------------------------

const shard = count('Number of the shard, from 0');
const shardLease = nullable(id('Lease of the owner; null for none'));
const shardToken = Type.Integer({
  minimum: 1,
  description: 'Fencing token: larger than every earlier one of the shard',
});
const spaceVersion = count(
  'Number of the last change to the space. Only grows, with gaps: about the microseconds since 1970',
);

const stateTime = count('State-machine time. Milliseconds since the epoch');
const clockMs = Type.Optional(
  count("Clock of the cluster, the median of the voters' clocks. Milliseconds since the epoch"),
);

const shardSpaceFields = {
  space: Type.String({ description: 'Name' }),
  shards: count('Number of shards; 0: there is no such space'),
  version: spaceVersion,
  drainTimeoutMs: count('Longest time for the release of a shard'),
  stabilizationMs: count('Time that an instance must be in the space before it gets shards'),
  maxMovingRatio: Type.Number({ description: 'Largest part of the shards that balancing drains at the same time' }),
  paused: Type.Boolean({ description: 'Balancing is stopped' }),
};

const ShardSpace = Type.Object(shardSpaceFields);

const ShardSpaceList = Type.Object({ spaces: Type.Array(Type.Ref('#/components/schemas/ShardSpace')) });

const ShardSpaceAnswer = Type.Object({ created: Type.Boolean({ description: 'False: the space existed' }) });

const ShardInstance = Type.Object({
  lease: id('Identifies the instance'),
  name,
  address: nullable(Type.String({ description: 'Address under which callers reach the instance' })),
  appVersion: nullable(Type.String({ description: 'Application version' })),
  weight: Type.Integer({ minimum: 1, description: 'Share of the shards, relative to the other instances' }),
  since: count('Time of the join. Milliseconds since the epoch'),
  leaving: Type.Boolean({ description: 'The instance gives up all its shards' }),
});

const ShardState = Type.Object({
  shard,
  lease: shardLease,
  token: nullable(shardToken),
  draining: Type.Boolean({ description: 'The owner finishes running calls and then releases the shard' }),
  next: nullable(id('Lease of the planned next owner of a draining shard')),
  pinned: Type.Boolean({ description: 'An operator moved the shard to its owner' }),
  waitUntil: nullable(
    count('The shard stays unassigned until this time, because its owners were lost repeatedly. ms since the epoch'),
  ),
});

const shardMapFields = {
  ...shardSpaceFields,
  instances: Type.Array(Type.Ref('#/components/schemas/ShardInstance'), {
    description: 'In the order in which they joined',
  }),
  owners: Type.Array(Type.Ref('#/components/schemas/ShardState'), { description: 'In the order of the shards' }),
};

const ShardMap = Type.Object(shardMapFields, { description: 'Every shard and every instance of a space' });

const ShardUpdate = Type.Object(
  {
    ...shardMapFields,
    since: nullable(
      count('null: this is the whole map. Otherwise instances and owners hold only changes after this version'),
    ),
    left: Type.Array(id('Lease'), { description: 'Leases of instances that left after since' }),
  },
  { description: 'The data of an event: the whole map, or what changed' },
);

const ShardOwner = Type.Object({
  shard,
  instance: nullable(Type.String({ description: 'Name of the owner' })),
  lease: shardLease,
  address: nullable(Type.String({ description: 'Address of the owner' })),
  token: nullable(shardToken),
  version: spaceVersion,
});

const ShardLoads = Type.Object({
  loads: Type.Array(nullable(Type.Number({ minimum: 0 })), {
    description:
      'Units of work per second, in the order of the shards. null: no owner, or an owner that does not report its load',
  }),
});

const ShardHistory = Type.Object({
  owners: Type.Array(
    Type.Object({
      instance: Type.String({ description: 'Name of the instance' }),
      lease: id('Lease of the instance'),
      token: shardToken,
      endMs: count('End of the ownership, milliseconds since the epoch'),
      end: Type.Enum(['left', 'moved', 'balanced', 'released', 'timeout', 'expired'], {
        description:
          'balanced: another instance had fewer shards than its share; moved: an operator moved the shard; left: ' +
          'the instance left the space; released: it gave up the shard by itself, for example after errors; ' +
          'timeout: it did not release the shard within its drain timeout; expired: its lease expired',
      }),
    }),
    { description: 'Newest first, without the present owner' },
  ),
});

const ShardJoinAnswer = Type.Object({
  name,
  lease: id('Identifies the instance'),
  ttlMs: count('TTL of the lease. Sync at a third of it'),
  shards: count('Number of shards of the space'),
  version: spaceVersion,
  drainTimeoutMs: count('Longest time for the release of a shard'),
  time: stateTime,
  clockMs,
});

const ownerships = (description: string) => Type.Array(Type.Object({ shard, token: shardToken }), { description });

const ShardSyncAnswer = Type.Object({
  ttlMs: count('TTL of the lease'),
  time: stateTime,
  clockMs,
  version: count('Space version of both lists. Ignore lists that are older than what you know'),
  owned: ownerships('Shards that the instance owns and works on'),
  draining: ownerships('Shards that the instance owns and has to release'),
});

const ShardLeaveAnswer = Type.Object({ left: Type.Boolean({ description: 'False: there was no such instance' }) });

const ShardMoveAnswer = Type.Object({ moved: Type.Literal(true) });

const ShardPauseAnswer = Type.Object({ paused: Type.Boolean({ description: 'Whether balancing is stopped' }) });

// --- all parts -----------------------------------------------------------------------------------

export const DeletedAnswer = Type.Object({ deleted: Type.Boolean({ description: 'False: it did not exist' }) });

export const Problem = Type.Object(
  {
    type: Type.String({ description: 'URI reference to the description of the code' }),
    title: Type.String(),
    status: Type.Integer(),
    detail: Type.String({ description: 'For people; may change' }),
    code: Type.Enum(Object.keys(ERRORS) as ErrorCode[], { description: 'Stable' }),
    retryable: Type.Boolean({ description: 'The same request may succeed when it is sent again' }),
    outcome: Type.Enum(['none', 'unknown'], {
      description: 'none: it never took effect and never will; unknown: it may take effect, now or later',
    }),
    requestId: Type.String({ description: 'Echo of X-Request-Id' }),
    option: Type.Optional(Type.String({ description: 'ERR_INVALID_ARGUMENT: the query option at fault' })),
    field: Type.Optional(
      Type.String({ description: 'ERR_INVALID_ARGUMENT, ERR_BAD_KEY: the field of the body at fault' }),
    ),
    header: Type.Optional(Type.String({ description: 'ERR_INVALID_ARGUMENT: the header at fault' })),
    permits: Type.Optional(count('ERR_INVALID_ARGUMENT: the permits with which the semaphore is in use')),
    shards: Type.Optional(count('ERR_INVALID_ARGUMENT: the shards that the existing space has')),
    isUnknownPath: Type.Optional(Type.Boolean({ description: 'ERR_NOT_FOUND: the API has no such path' })),
    holder: Type.Optional(nullable(Type.Ref('#/components/schemas/Holder'))),
    entered: Type.Optional(count('ERR_LOCK_HELD of a barrier: how many have entered')),
    limit: Type.Optional(Type.Integer({ description: 'ERR_TOO_LARGE: the limit, in bytes' })),
    current: Type.Optional(nullable(Type.Ref('#/components/schemas/Entry'))),
    revision: Type.Optional(revision('ERR_CAS_FAILED, ERR_FUTURE_REVISION: revision of the store')),
    compactRevision: Type.Optional(Type.Integer({ description: 'ERR_COMPACTED: the oldest readable revision' })),
    search: Type.Optional(Type.Ref('#/components/schemas/DhtSearch')),
  },
  { description: 'RFC 9457 problem details' },
);

export const SCHEMAS = {
  Entry,
  KeyEntry,
  KeyVersions,
  PutAnswer,
  DeleteAnswer,
  ListAnswer,
  Cluster,
  Member,
  TransferRequest: schemaOf(TRANSFER, 'The new leader'),
  TransferAnswer,
  UpgradeAnswer,
  AddMemberRequest: schemaOf(ADD_MEMBER, 'A new member'),
  MemberAnswer,
  MemberList,
  ReplaceMemberRequest: schemaOf(REPLACE_MEMBER, 'The replacement'),
  RemovedAnswer,
  JoinTokenRequest: schemaOf(bodySpec(OPTION_FIELDS.token), 'Limits of the token'),
  JoinToken,
  ...INSPECT_SCHEMAS,
  ...SERVICE_SCHEMAS,
  ...ACCESS_SCHEMAS,
  TxnRequest,
  TxnCompare,
  TxnOperation,
  TxnAnswer,
  BatchRequest: schemaOf(BATCH, 'Calls that share a request'),
  BatchAnswer,
  CompactRequest: schemaOf(COMPACT, 'Oldest revision to keep'),
  CompactAnswer,
  WatchEvents,
  GrantRequest: schemaOf(bodySpec(OPTION_FIELDS.grant), 'A new lease'),
  LeaseAnswer,
  Lease,
  LeaseList,
  AcquireRequest: schemaOf(bodySpec(OPTION_FIELDS.lock), 'Kind of the lock, and conditions for acquiring it'),
  HolderRequest: schemaOf(bodySpec(ARGUMENT_FIELDS.holder), 'Lease or token of the holder'),
  LockAnswer,
  RenewAnswer,
  ReleaseAnswer,
  Holder,
  Lock,
  LockList,
  BreakAnswer,
  CampaignRequest: schemaOf(bodySpec(OPTION_FIELDS.campaign), 'The candidate and its value'),
  ProclaimRequest: schemaOf(bodySpec(ARGUMENT_FIELDS.proclamation), 'The new value'),
  ProclaimAnswer,
  ResignRequest: schemaOf(bodySpec(ARGUMENT_FIELDS.holderToken), 'Token of the leader'),
  ResignAnswer,
  Election,
  EnterRequest: schemaOf(bodySpec(OPTION_FIELDS.enter), 'Number of parties'),
  Barrier,
  AddRequest: schemaOf(bodySpec(ARGUMENT_FIELDS.delta), 'Amount to add'),
  Counter,
  DeletedAnswer,
  RegisterRequest: schemaOf(REGISTER, 'The instance'),
  ReportRequest: schemaOf(REPORT, 'Health of the instance'),
  ShardSpace,
  ShardSpaceList,
  ShardSpaceRequest: schemaOf(bodySpec(OPTION_FIELDS.shardsCreate), 'Settings of a shard space'),
  ShardSpaceAnswer,
  ShardInstance,
  ShardState,
  ShardMap,
  ShardUpdate,
  ShardOwner,
  ShardJoinRequest: schemaOf(bodySpec(OPTION_FIELDS.shardsJoin), 'A new instance'),
  ShardJoinAnswer,
  ShardSyncRequest: schemaOf(SYNC_SHARDS, 'Progress of the instance'),
  ShardSyncAnswer,
  ShardLoads,
  ShardHistory,
  ShardLeaveAnswer,
  ShardMoveRequest: schemaOf(MOVE_SHARD, 'Shard and instance'),
  ShardMoveAnswer,
  ShardPauseAnswer,
  DhtPeer,
  DhtStep,
  DhtSearch,
  DhtValue,
  DhtPutAnswer,
  DhtProviders,
  DhtLookup,
  DhtNode,
  Problem,
} as const;

export type SchemaName = keyof typeof SCHEMAS;
