/** Errors of etcd's API: gRPC status and text. Clients look up the text, so it must be exact. */
import { KvorumError, type ErrorCode } from '../errors.ts';

export const STATUS = {
  OK: 0,
  CANCELLED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  ALREADY_EXISTS: 6,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  ABORTED: 10,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  DATA_LOSS: 15,
  UNAUTHENTICATED: 16,
} as const;

export type StatusName = keyof typeof STATUS;

/** Error that a client receives as it is. */
export class EtcdError extends Error {
  readonly status: StatusName;
  /** Set if clients know this error by its text. */
  readonly known: KnownError | undefined;

  constructor(status: StatusName, message: string, options?: ErrorOptions & { readonly known?: KnownError }) {
    super(message, options);
    this.name = 'EtcdError';
    this.status = status;
    this.known = options?.known;
  }
}

/** Errors that clients know. Each text follows `etcdserver: `. */
const KNOWN_ERRORS = {
  emptyKey: ['INVALID_ARGUMENT', 'key is not provided'],
  keyNotFound: ['INVALID_ARGUMENT', 'key not found'],
  invalidSort: ['INVALID_ARGUMENT', 'invalid sort option'],
  noPermission: ['INVALID_ARGUMENT', 'permission not given'],
  valueProvided: ['INVALID_ARGUMENT', 'value is provided'],
  leaseProvided: ['INVALID_ARGUMENT', 'lease is provided'],
  tooManyOperations: ['INVALID_ARGUMENT', 'too many operations in txn request'],
  duplicateKey: ['INVALID_ARGUMENT', 'duplicate key given in txn request'],
  compacted: ['OUT_OF_RANGE', 'mvcc: required revision has been compacted'],
  futureRevision: ['OUT_OF_RANGE', 'mvcc: required revision is a future revision'],
  noSpace: ['RESOURCE_EXHAUSTED', 'mvcc: database space exceeded'],
  leaseNotFound: ['NOT_FOUND', 'requested lease not found'],
  leaseExists: ['FAILED_PRECONDITION', 'lease already exists'],
  leaseTtlTooLarge: ['OUT_OF_RANGE', 'too large lease TTL'],
  watchCanceled: ['CANCELLED', 'watch canceled'],
  notEnoughStartedMembers: ['FAILED_PRECONDITION', 're-configuration failed due to not enough started members'],
  badMemberUrls: ['INVALID_ARGUMENT', 'given member URLs are invalid'],
  memberNotFound: ['NOT_FOUND', 'member not found'],
  memberNotLearner: ['FAILED_PRECONDITION', 'can only promote a learner member'],
  learnerNotReady: ['FAILED_PRECONDITION', 'can only promote a learner member which is in sync with leader'],
  requestTooLarge: ['INVALID_ARGUMENT', 'request is too large'],
  tooManyRequests: ['RESOURCE_EXHAUSTED', 'too many requests'],
  rootUserMissing: ['FAILED_PRECONDITION', 'root user does not exist'],
  rootRoleMissing: ['FAILED_PRECONDITION', 'root user does not have root role'],
  userExists: ['FAILED_PRECONDITION', 'user name already exists'],
  userEmpty: ['INVALID_ARGUMENT', 'user name is empty'],
  userNotFound: ['FAILED_PRECONDITION', 'user name not found'],
  roleExists: ['FAILED_PRECONDITION', 'role name already exists'],
  roleNotFound: ['FAILED_PRECONDITION', 'role name not found'],
  roleEmpty: ['INVALID_ARGUMENT', 'role name is empty'],
  authFailed: ['INVALID_ARGUMENT', 'authentication failed, invalid user ID or password'],
  permissionDenied: ['PERMISSION_DENIED', 'permission denied'],
  roleNotGranted: ['FAILED_PRECONDITION', 'role is not granted to the user'],
  permissionNotGranted: ['FAILED_PRECONDITION', 'permission is not granted to the role'],
  authNotEnabled: ['FAILED_PRECONDITION', 'authentication is not enabled'],
  invalidAuthToken: ['UNAUTHENTICATED', 'invalid auth token'],
  invalidAuthManagement: ['INVALID_ARGUMENT', 'invalid auth management'],
  noLeader: ['UNAVAILABLE', 'no leader'],
  notLeader: ['FAILED_PRECONDITION', 'not leader'],
  stopped: ['UNAVAILABLE', 'server stopped'],
  timeout: ['UNAVAILABLE', 'request timed out'],
  connectionLost: ['UNAVAILABLE', 'request timed out, possibly due to connection lost'],
  unhealthy: ['UNAVAILABLE', 'unhealthy cluster'],
  notSupportedForLearner: ['UNAVAILABLE', 'rpc not supported for learner'],
  badLeaderTransferee: ['FAILED_PRECONDITION', 'bad leader transferee'],
} as const satisfies Readonly<Record<string, readonly [StatusName, string]>>;

export type KnownError = keyof typeof KNOWN_ERRORS;

/** Creates an error that clients know, such as `etcdError('emptyKey')`. */
export function etcdError(name: KnownError, options?: ErrorOptions): EtcdError {
  const [status, text] = KNOWN_ERRORS[name];
  return new EtcdError(status, `etcdserver: ${text}`, { ...options, known: name });
}

const KNOWN_BY_CODE: Readonly<Partial<Record<ErrorCode, KnownError>>> = {
  ERR_COMPACTED: 'compacted',
  ERR_FUTURE_REVISION: 'futureRevision',
  ERR_KEY_NOT_FOUND: 'keyNotFound',
  ERR_LEASE_NOT_FOUND: 'leaseNotFound',
  ERR_NO_LEADER: 'noLeader',
  // After `no leader`, clients assume that nothing was written, and the Go client ends its watches.
  ERR_UNAVAILABLE: 'connectionLost',
  ERR_TIMEOUT: 'timeout',
  ERR_CLOSED: 'stopped',
  ERR_MEMBER_REMOVED: 'stopped',
  ERR_QUOTA: 'noSpace',
  ERR_OVERLOADED: 'tooManyRequests',
  ERR_RATE_LIMITED: 'tooManyRequests',
  ERR_TOO_LARGE: 'requestTooLarge',
  ERR_FORBIDDEN: 'permissionDenied',
  ERR_UNAUTHENTICATED: 'invalidAuthToken',
  ERR_NOT_CAUGHT_UP: 'learnerNotReady',
  ERR_LAST_VOTER: 'notEnoughStartedMembers',
  ERR_VOTERS_UNREACHABLE: 'unhealthy',
  ERR_MEMBERSHIP_BUSY: 'unhealthy',
};

/** Status of the errors that etcd does not have, by their HTTP status. They keep their message. */
const STATUS_BY_HTTP: Readonly<Record<number, StatusName>> = {
  400: 'INVALID_ARGUMENT',
  404: 'NOT_FOUND',
  408: 'DEADLINE_EXCEEDED',
  409: 'FAILED_PRECONDITION',
  410: 'FAILED_PRECONDITION',
  412: 'FAILED_PRECONDITION',
  503: 'UNAVAILABLE',
};

/**
 * Translates any error of a call. `hasToken`: the client has sent a token. Without a token, a
 * refusal tells the client to authenticate.
 */
export function toEtcdError(error: unknown, hasToken = true): EtcdError {
  if (error instanceof EtcdError) return error;
  const options = { cause: error };
  if (KvorumError.is(error)) {
    // A member may drop the answer to an agent although the call has taken effect.
    const isDropped =
      error.outcome === 'unknown' && (error.code === 'ERR_OVERLOADED' || error.code === 'ERR_TOO_LARGE');
    if (isDropped) return etcdError('timeout', options);
    const isRefusal = error.code === 'ERR_UNAUTHENTICATED' || error.code === 'ERR_FORBIDDEN';
    const known = isRefusal && !hasToken ? 'userEmpty' : KNOWN_BY_CODE[error.code];
    if (known !== undefined) return etcdError(known, options);
    const status = STATUS_BY_HTTP[error.status];
    if (status !== undefined) return new EtcdError(status, `kvorum: ${error.message}`, options);
  }
  return new EtcdError('INTERNAL', 'kvorum: internal error; see the log of the node', options);
}
