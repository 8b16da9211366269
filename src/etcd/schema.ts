/**
 * Table of all messages of etcd's v3 API: the number and type of each field. The protobuf codec,
 * the JSON of the gateway and the TypeScript types all follow from it.
 *
 * A field is `[number, type]`, or `[number, type, label]`. The types `int64` and `uint64` are
 * numbers in TypeScript. The types `id` (signed) and `uid` (unsigned) are bigints, because ids use
 * all 64 bits.
 */

/** Names of the values of each enumeration; the index is the number on the wire. */
export const ENUMS = {
  SortOrder: ['NONE', 'ASCEND', 'DESCEND'],
  SortTarget: ['KEY', 'VERSION', 'CREATE', 'MOD', 'VALUE'],
  CompareResult: ['EQUAL', 'GREATER', 'LESS', 'NOT_EQUAL'],
  CompareTarget: ['VERSION', 'CREATE', 'MOD', 'VALUE', 'LEASE'],
  EventType: ['PUT', 'DELETE'],
  FilterType: ['NOPUT', 'NODELETE'],
  AlarmType: ['NONE', 'NOSPACE', 'CORRUPT'],
  AlarmAction: ['GET', 'ACTIVATE', 'DEACTIVATE'],
  DowngradeAction: ['VALIDATE', 'ENABLE', 'CANCEL'],
  ServingStatus: ['UNKNOWN', 'SERVING', 'NOT_SERVING'],
  PermissionType: ['READ', 'WRITE', 'READWRITE'],
} as const;

/** `oneof`: a message has at most one of its fields with this label. */
export type FieldSpec = readonly [number: number, type: string, label?: 'repeated' | 'oneof'];

type MessageTable = Readonly<Record<string, Readonly<Record<string, FieldSpec>>>>;

const header = [1, 'ResponseHeader'] as const;
const key = [1, 'bytes'] as const;
const name = [1, 'string'] as const;

const KV = {
  ResponseHeader: { cluster_id: [1, 'uid'], member_id: [2, 'uid'], revision: [3, 'int64'], raft_term: [4, 'uint64'] },
  KeyValue: {
    key,
    create_revision: [2, 'int64'],
    mod_revision: [3, 'int64'],
    version: [4, 'int64'],
    value: [5, 'bytes'],
    lease: [6, 'id'],
  },
  RangeRequest: {
    key,
    range_end: [2, 'bytes'],
    limit: [3, 'int64'],
    revision: [4, 'int64'],
    sort_order: [5, 'SortOrder'],
    sort_target: [6, 'SortTarget'],
    serializable: [7, 'bool'],
    keys_only: [8, 'bool'],
    count_only: [9, 'bool'],
    min_mod_revision: [10, 'int64'],
    max_mod_revision: [11, 'int64'],
    min_create_revision: [12, 'int64'],
    max_create_revision: [13, 'int64'],
  },
  RangeResponse: { header, kvs: [2, 'KeyValue', 'repeated'], more: [3, 'bool'], count: [4, 'int64'] },
  PutRequest: {
    key,
    value: [2, 'bytes'],
    lease: [3, 'id'],
    prev_kv: [4, 'bool'],
    ignore_value: [5, 'bool'],
    ignore_lease: [6, 'bool'],
  },
  PutResponse: { header, prev_kv: [2, 'KeyValue'] },
  DeleteRangeRequest: { key, range_end: [2, 'bytes'], prev_kv: [3, 'bool'] },
  DeleteRangeResponse: { header, deleted: [2, 'int64'], prev_kvs: [3, 'KeyValue', 'repeated'] },
  RequestOp: {
    request_range: [1, 'RangeRequest', 'oneof'],
    request_put: [2, 'PutRequest', 'oneof'],
    request_delete_range: [3, 'DeleteRangeRequest', 'oneof'],
    request_txn: [4, 'TxnRequest', 'oneof'],
  },
  ResponseOp: {
    response_range: [1, 'RangeResponse', 'oneof'],
    response_put: [2, 'PutResponse', 'oneof'],
    response_delete_range: [3, 'DeleteRangeResponse', 'oneof'],
    response_txn: [4, 'TxnResponse', 'oneof'],
  },
  Compare: {
    result: [1, 'CompareResult'],
    target: [2, 'CompareTarget'],
    key: [3, 'bytes'],
    version: [4, 'int64', 'oneof'],
    create_revision: [5, 'int64', 'oneof'],
    mod_revision: [6, 'int64', 'oneof'],
    value: [7, 'bytes', 'oneof'],
    lease: [8, 'id', 'oneof'],
    range_end: [64, 'bytes'],
  },
  TxnRequest: {
    compare: [1, 'Compare', 'repeated'],
    success: [2, 'RequestOp', 'repeated'],
    failure: [3, 'RequestOp', 'repeated'],
  },
  TxnResponse: { header, succeeded: [2, 'bool'], responses: [3, 'ResponseOp', 'repeated'] },
  CompactionRequest: { revision: [1, 'int64'], physical: [2, 'bool'] },
  CompactionResponse: { header },
} as const satisfies MessageTable;

const WATCH = {
  WatchRequest: {
    create_request: [1, 'WatchCreateRequest', 'oneof'],
    cancel_request: [2, 'WatchCancelRequest', 'oneof'],
    progress_request: [3, 'WatchProgressRequest', 'oneof'],
  },
  WatchCreateRequest: {
    key,
    range_end: [2, 'bytes'],
    start_revision: [3, 'int64'],
    progress_notify: [4, 'bool'],
    filters: [5, 'FilterType', 'repeated'],
    prev_kv: [6, 'bool'],
    watch_id: [7, 'id'],
    fragment: [8, 'bool'],
  },
  WatchCancelRequest: { watch_id: [1, 'id'] },
  WatchProgressRequest: {},
  WatchResponse: {
    header,
    watch_id: [2, 'id'],
    created: [3, 'bool'],
    canceled: [4, 'bool'],
    compact_revision: [5, 'int64'],
    cancel_reason: [6, 'string'],
    fragment: [7, 'bool'],
    events: [11, 'Event', 'repeated'],
  },
  Event: { type: [1, 'EventType'], kv: [2, 'KeyValue'], prev_kv: [3, 'KeyValue'] },
} as const satisfies MessageTable;

const LEASE = {
  LeaseGrantRequest: { TTL: [1, 'int64'], ID: [2, 'id'] },
  LeaseGrantResponse: { header, ID: [2, 'id'], TTL: [3, 'int64'], error: [4, 'string'] },
  LeaseRevokeRequest: { ID: [1, 'id'] },
  LeaseRevokeResponse: { header },
  LeaseKeepAliveRequest: { ID: [1, 'id'] },
  LeaseKeepAliveResponse: { header, ID: [2, 'id'], TTL: [3, 'int64'] },
  LeaseTimeToLiveRequest: { ID: [1, 'id'], keys: [2, 'bool'] },
  LeaseTimeToLiveResponse: {
    header,
    ID: [2, 'id'],
    TTL: [3, 'int64'],
    grantedTTL: [4, 'int64'],
    keys: [5, 'bytes', 'repeated'],
  },
  LeaseLeasesRequest: {},
  LeaseStatus: { ID: [1, 'id'] },
  LeaseLeasesResponse: { header, leases: [2, 'LeaseStatus', 'repeated'] },
} as const satisfies MessageTable;

const CLUSTER = {
  Member: {
    ID: [1, 'uid'],
    name: [2, 'string'],
    peerURLs: [3, 'string', 'repeated'],
    clientURLs: [4, 'string', 'repeated'],
    isLearner: [5, 'bool'],
  },
  MemberAddRequest: { peerURLs: [1, 'string', 'repeated'], isLearner: [2, 'bool'] },
  MemberAddResponse: { header, member: [2, 'Member'], members: [3, 'Member', 'repeated'] },
  MemberRemoveRequest: { ID: [1, 'uid'] },
  MemberRemoveResponse: { header, members: [2, 'Member', 'repeated'] },
  MemberUpdateRequest: { ID: [1, 'uid'], peerURLs: [2, 'string', 'repeated'] },
  MemberUpdateResponse: { header, members: [2, 'Member', 'repeated'] },
  MemberListRequest: { linearizable: [1, 'bool'] },
  MemberListResponse: { header, members: [2, 'Member', 'repeated'] },
  MemberPromoteRequest: { ID: [1, 'uid'] },
  MemberPromoteResponse: { header, members: [2, 'Member', 'repeated'] },
} as const satisfies MessageTable;

const MAINTENANCE = {
  AlarmRequest: { action: [1, 'AlarmAction'], memberID: [2, 'uid'], alarm: [3, 'AlarmType'] },
  AlarmMember: { memberID: [1, 'uid'], alarm: [2, 'AlarmType'] },
  AlarmResponse: { header, alarms: [2, 'AlarmMember', 'repeated'] },
  StatusRequest: {},
  StatusResponse: {
    header,
    version: [2, 'string'],
    dbSize: [3, 'int64'],
    leader: [4, 'uid'],
    raftIndex: [5, 'uint64'],
    raftTerm: [6, 'uint64'],
    raftAppliedIndex: [7, 'uint64'],
    errors: [8, 'string', 'repeated'],
    dbSizeInUse: [9, 'int64'],
    isLearner: [10, 'bool'],
    storageVersion: [11, 'string'],
    dbSizeQuota: [12, 'int64'],
    downgradeInfo: [13, 'DowngradeInfo'],
  },
  DowngradeInfo: { enabled: [1, 'bool'], targetVersion: [2, 'string'] },
  DowngradeRequest: { action: [1, 'DowngradeAction'], version: [2, 'string'] },
  DowngradeResponse: { header, version: [2, 'string'] },
  DefragmentRequest: {},
  DefragmentResponse: { header },
  HashRequest: {},
  HashResponse: { header, hash: [2, 'uint32'] },
  HashKVRequest: { revision: [1, 'int64'] },
  HashKVResponse: { header, hash: [2, 'uint32'], compact_revision: [3, 'int64'], hash_revision: [4, 'int64'] },
  SnapshotRequest: {},
  SnapshotResponse: { header, remaining_bytes: [2, 'uint64'], blob: [3, 'bytes'], version: [4, 'string'] },
  MoveLeaderRequest: { targetID: [1, 'uid'] },
  MoveLeaderResponse: { header },
  HealthCheckRequest: { service: [1, 'string'] },
  HealthCheckResponse: { status: [1, 'ServingStatus'] },
} as const satisfies MessageTable;

const AUTH = {
  UserAddOptions: { no_password: [1, 'bool'] },
  Permission: { permType: [1, 'PermissionType'], key: [2, 'bytes'], range_end: [3, 'bytes'] },
  AuthEnableRequest: {},
  AuthEnableResponse: { header },
  AuthDisableRequest: {},
  AuthDisableResponse: { header },
  AuthStatusRequest: {},
  AuthStatusResponse: { header, enabled: [2, 'bool'], authRevision: [3, 'uint64'] },
  AuthenticateRequest: { name, password: [2, 'string'] },
  AuthenticateResponse: { header, token: [2, 'string'] },
  AuthUserAddRequest: { name, password: [2, 'string'], options: [3, 'UserAddOptions'], hashedPassword: [4, 'string'] },
  AuthUserAddResponse: { header },
  AuthUserGetRequest: { name },
  AuthUserGetResponse: { header, roles: [2, 'string', 'repeated'] },
  AuthUserListRequest: {},
  AuthUserListResponse: { header, users: [2, 'string', 'repeated'] },
  AuthUserDeleteRequest: { name },
  AuthUserDeleteResponse: { header },
  AuthUserChangePasswordRequest: { name, password: [2, 'string'], hashedPassword: [3, 'string'] },
  AuthUserChangePasswordResponse: { header },
  AuthUserGrantRoleRequest: { user: [1, 'string'], role: [2, 'string'] },
  AuthUserGrantRoleResponse: { header },
  AuthUserRevokeRoleRequest: { name, role: [2, 'string'] },
  AuthUserRevokeRoleResponse: { header },
  AuthRoleAddRequest: { name },
  AuthRoleAddResponse: { header },
  AuthRoleGetRequest: { role: [1, 'string'] },
  AuthRoleGetResponse: { header, perm: [2, 'Permission', 'repeated'] },
  AuthRoleListRequest: {},
  AuthRoleListResponse: { header, roles: [2, 'string', 'repeated'] },
  AuthRoleDeleteRequest: { role: [1, 'string'] },
  AuthRoleDeleteResponse: { header },
  AuthRoleGrantPermissionRequest: { name, perm: [2, 'Permission'] },
  AuthRoleGrantPermissionResponse: { header },
  AuthRoleRevokePermissionRequest: { role: [1, 'string'], key: [2, 'bytes'], range_end: [3, 'bytes'] },
  AuthRoleRevokePermissionResponse: { header },
} as const satisfies MessageTable;

const LOCK_AND_ELECTION = {
  LockRequest: { name: [1, 'bytes'], lease: [2, 'id'] },
  LockResponse: { header, key: [2, 'bytes'] },
  UnlockRequest: { key },
  UnlockResponse: { header },
  LeaderKey: { name: [1, 'bytes'], key: [2, 'bytes'], rev: [3, 'int64'], lease: [4, 'id'] },
  CampaignRequest: { name: [1, 'bytes'], lease: [2, 'id'], value: [3, 'bytes'] },
  CampaignResponse: { header, leader: [2, 'LeaderKey'] },
  ProclaimRequest: { leader: [1, 'LeaderKey'], value: [2, 'bytes'] },
  ProclaimResponse: { header },
  LeaderRequest: { name: [1, 'bytes'] },
  LeaderResponse: { header, kv: [2, 'KeyValue'] },
  ResignRequest: { leader: [1, 'LeaderKey'] },
  ResignResponse: { header },
} as const satisfies MessageTable;

/** Records that only snapshot files have. */
const STORED = {
  Lease: { ID: [1, 'id'], TTL: [2, 'int64'], RemainingTTL: [3, 'int64'] },
  User: {
    name: [1, 'bytes'],
    password: [2, 'bytes'],
    roles: [3, 'string', 'repeated'],
    options: [4, 'UserAddOptions'],
  },
  Role: { name: [1, 'bytes'], keyPermission: [2, 'Permission', 'repeated'] },
} as const satisfies MessageTable;

export const MESSAGES = {
  ...KV,
  ...WATCH,
  ...LEASE,
  ...CLUSTER,
  ...MAINTENANCE,
  ...AUTH,
  ...LOCK_AND_ELECTION,
  ...STORED,
} as const;
