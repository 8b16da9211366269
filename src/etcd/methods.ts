/** Table of all methods of etcd's v3 API. Their names are unique across the services. */
import type { RequestClass } from '../api/api-gate.ts';
import type { MessageName } from './messages.ts';

export type MethodKind = 'unary' | 'serverStream' | 'twoWay';

export interface MethodSpec {
  /** Full name of the gRPC service. */
  readonly service: string;
  readonly kind: MethodKind;
  /** Path at the gateway, behind `/v3/`; empty if only gRPC has the method. */
  readonly path: string;
  readonly request: MessageName;
  readonly response: MessageName;
  readonly class: RequestClass;
}

/** Returns the function that describes the methods of a service. */
function serviceOf(service: string) {
  return <Kind extends MethodKind, Request extends MessageName, Response extends MessageName>(
    kind: Kind,
    path: string,
    request: Request,
    response: Response,
    requestClass: RequestClass = 'ordinary',
  ) => ({ service, kind, path, request, response, class: requestClass });
}

const kv = serviceOf('etcdserverpb.KV');
const watch = serviceOf('etcdserverpb.Watch');
const lease = serviceOf('etcdserverpb.Lease');
const cluster = serviceOf('etcdserverpb.Cluster');
const maintenance = serviceOf('etcdserverpb.Maintenance');
const auth = serviceOf('etcdserverpb.Auth');
const lock = serviceOf('v3lockpb.Lock');
const election = serviceOf('v3electionpb.Election');
const health = serviceOf('grpc.health.v1.Health');

export const METHODS = {
  Range: kv('unary', 'kv/range', 'RangeRequest', 'RangeResponse'),
  Put: kv('unary', 'kv/put', 'PutRequest', 'PutResponse'),
  DeleteRange: kv('unary', 'kv/deleterange', 'DeleteRangeRequest', 'DeleteRangeResponse'),
  Txn: kv('unary', 'kv/txn', 'TxnRequest', 'TxnResponse'),
  Compact: kv('unary', 'kv/compaction', 'CompactionRequest', 'CompactionResponse'),
  Watch: watch('twoWay', 'watch', 'WatchRequest', 'WatchResponse'),
  LeaseGrant: lease('unary', 'lease/grant', 'LeaseGrantRequest', 'LeaseGrantResponse'),
  LeaseRevoke: lease('unary', 'lease/revoke', 'LeaseRevokeRequest', 'LeaseRevokeResponse', 'priority'),
  LeaseKeepAlive: lease('twoWay', 'lease/keepalive', 'LeaseKeepAliveRequest', 'LeaseKeepAliveResponse', 'priority'),
  LeaseTimeToLive: lease('unary', 'lease/timetolive', 'LeaseTimeToLiveRequest', 'LeaseTimeToLiveResponse'),
  LeaseLeases: lease('unary', 'lease/leases', 'LeaseLeasesRequest', 'LeaseLeasesResponse'),
  MemberAdd: cluster('unary', 'cluster/member/add', 'MemberAddRequest', 'MemberAddResponse'),
  MemberRemove: cluster('unary', 'cluster/member/remove', 'MemberRemoveRequest', 'MemberRemoveResponse'),
  MemberUpdate: cluster('unary', 'cluster/member/update', 'MemberUpdateRequest', 'MemberUpdateResponse'),
  MemberList: cluster('unary', 'cluster/member/list', 'MemberListRequest', 'MemberListResponse'),
  MemberPromote: cluster('unary', 'cluster/member/promote', 'MemberPromoteRequest', 'MemberPromoteResponse'),
  Alarm: maintenance('unary', 'maintenance/alarm', 'AlarmRequest', 'AlarmResponse'),
  Status: maintenance('unary', 'maintenance/status', 'StatusRequest', 'StatusResponse'),
  Defragment: maintenance('unary', 'maintenance/defragment', 'DefragmentRequest', 'DefragmentResponse'),
  Hash: maintenance('unary', 'maintenance/hash', 'HashRequest', 'HashResponse'),
  HashKV: maintenance('unary', 'maintenance/hashkv', 'HashKVRequest', 'HashKVResponse'),
  Snapshot: maintenance('serverStream', 'maintenance/snapshot', 'SnapshotRequest', 'SnapshotResponse'),
  MoveLeader: maintenance('unary', 'maintenance/transfer-leadership', 'MoveLeaderRequest', 'MoveLeaderResponse'),
  Downgrade: maintenance('unary', 'maintenance/downgrade', 'DowngradeRequest', 'DowngradeResponse'),
  AuthEnable: auth('unary', 'auth/enable', 'AuthEnableRequest', 'AuthEnableResponse'),
  AuthDisable: auth('unary', 'auth/disable', 'AuthDisableRequest', 'AuthDisableResponse'),
  AuthStatus: auth('unary', 'auth/status', 'AuthStatusRequest', 'AuthStatusResponse'),
  Authenticate: auth('unary', 'auth/authenticate', 'AuthenticateRequest', 'AuthenticateResponse', 'login'),
  UserAdd: auth('unary', 'auth/user/add', 'AuthUserAddRequest', 'AuthUserAddResponse'),
  UserGet: auth('unary', 'auth/user/get', 'AuthUserGetRequest', 'AuthUserGetResponse'),
  UserList: auth('unary', 'auth/user/list', 'AuthUserListRequest', 'AuthUserListResponse'),
  UserDelete: auth('unary', 'auth/user/delete', 'AuthUserDeleteRequest', 'AuthUserDeleteResponse'),
  UserChangePassword: auth(
    'unary',
    'auth/user/changepw',
    'AuthUserChangePasswordRequest',
    'AuthUserChangePasswordResponse',
  ),
  UserGrantRole: auth('unary', 'auth/user/grant', 'AuthUserGrantRoleRequest', 'AuthUserGrantRoleResponse'),
  UserRevokeRole: auth('unary', 'auth/user/revoke', 'AuthUserRevokeRoleRequest', 'AuthUserRevokeRoleResponse'),
  RoleAdd: auth('unary', 'auth/role/add', 'AuthRoleAddRequest', 'AuthRoleAddResponse'),
  RoleGet: auth('unary', 'auth/role/get', 'AuthRoleGetRequest', 'AuthRoleGetResponse'),
  RoleList: auth('unary', 'auth/role/list', 'AuthRoleListRequest', 'AuthRoleListResponse'),
  RoleDelete: auth('unary', 'auth/role/delete', 'AuthRoleDeleteRequest', 'AuthRoleDeleteResponse'),
  RoleGrantPermission: auth(
    'unary',
    'auth/role/grant',
    'AuthRoleGrantPermissionRequest',
    'AuthRoleGrantPermissionResponse',
  ),
  RoleRevokePermission: auth(
    'unary',
    'auth/role/revoke',
    'AuthRoleRevokePermissionRequest',
    'AuthRoleRevokePermissionResponse',
  ),
  Lock: lock('unary', 'lock/lock', 'LockRequest', 'LockResponse', 'waiting'),
  Unlock: lock('unary', 'lock/unlock', 'UnlockRequest', 'UnlockResponse', 'priority'),
  Campaign: election('unary', 'election/campaign', 'CampaignRequest', 'CampaignResponse', 'waiting'),
  Proclaim: election('unary', 'election/proclaim', 'ProclaimRequest', 'ProclaimResponse'),
  Leader: election('unary', 'election/leader', 'LeaderRequest', 'LeaderResponse'),
  Observe: election('serverStream', 'election/observe', 'LeaderRequest', 'LeaderResponse'),
  Resign: election('unary', 'election/resign', 'ResignRequest', 'ResignResponse', 'priority'),
  Check: health('unary', '', 'HealthCheckRequest', 'HealthCheckResponse', 'probe'),
} as const satisfies Readonly<Record<string, MethodSpec>>;

export type MethodName = keyof typeof METHODS;
