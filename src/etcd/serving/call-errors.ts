/**
 * Chooses the error that the client of a failed call gets, and the HTTP status of an error.
 *
 * A passing state never ends a watch or a lease. Clients resume them only after UNAVAILABLE. The Go
 * client logs in for each stream, and gives the stream up if that login fails with a text of etcd.
 * So streams and logins get UNAVAILABLE with a text of Kvorum. Only a stream with `hasleader` gets
 * etcd's `no leader`, which it has asked for.
 */
import type { Caller, NodeAccess } from '../../api/access.ts';
import { KvorumError } from '../../errors.ts';
import { isIdentified } from '../../machine/access/needs.ts';
import { EtcdError, etcdError, toEtcdError, type StatusName } from '../errors.ts';

/** HTTP status of each gRPC status, as etcd's gateway sends it. */
export const HTTP_STATUS: Readonly<Record<StatusName, number>> = {
  OK: 200,
  CANCELLED: 408,
  UNKNOWN: 500,
  INVALID_ARGUMENT: 400,
  DEADLINE_EXCEEDED: 504,
  NOT_FOUND: 404,
  ALREADY_EXISTS: 409,
  PERMISSION_DENIED: 403,
  RESOURCE_EXHAUSTED: 429,
  FAILED_PRECONDITION: 412,
  ABORTED: 409,
  OUT_OF_RANGE: 400,
  UNIMPLEMENTED: 501,
  INTERNAL: 500,
  UNAVAILABLE: 503,
  DATA_LOSS: 500,
  UNAUTHENTICATED: 401,
};

/** Status in the metrics if the client has left before the response. */
export const STATUS_HUNG_UP = 499;

/** Error for bytes that are no request. The fault is the client's, even with status INTERNAL. */
export class MalformedRequest extends EtcdError {}

export function deadlineExceeded(): EtcdError {
  return new EtcdError('DEADLINE_EXCEEDED', 'context deadline exceeded');
}

export function notStarted(): KvorumError {
  return new KvorumError('ERR_NO_LEADER', 'this node has known no leader since its start');
}

/**
 * Ends a stream whose token has expired. After UNAVAILABLE, clients authenticate again and resume
 * their watches. After any other status, they give up.
 */
export function streamTokenEnded(): EtcdError {
  return new EtcdError('UNAVAILABLE', 'kvorum: the token of this stream is not valid any more');
}

export interface FailedCall {
  readonly access: NodeAccess | null;
  readonly caller: Caller | null;
  readonly hasToken: boolean;
  /** See `Endpoint`. */
  readonly isResumed: boolean;
  readonly isLoginOutdated: boolean;
}

/**
 * True if a new login may undo a refusal, because the token has ended since the call began. So it
 * may for a caller without a login, if the policy has changed since `policyRevision`.
 */
export function isLoginOutdated(access: NodeAccess | null, caller: Caller | null, policyRevision: number): boolean {
  if (access === null || caller === null) return false;
  if (access.hasExpired(caller)) return true;
  return access.revision !== policyRevision && (!isIdentified(caller) || access.ended(caller) !== null);
}

/** True if the same call may succeed later, or at another member. */
function isPassing(error: KvorumError, call: FailedCall): boolean {
  if (error.code === 'ERR_FORBIDDEN' || error.code === 'ERR_UNAUTHENTICATED') return call.isLoginOutdated;
  return (
    error.code === 'ERR_OVERLOADED' || error.code === 'ERR_RATE_LIMITED' || toEtcdError(error).status === 'UNAVAILABLE'
  );
}

/** Translates the error of a call. A refusal tells the client whether a new token would help. */
export function clientErrorOf(thrown: unknown, call: FailedCall): EtcdError {
  const { access, caller, hasToken } = call;
  if (call.isResumed && KvorumError.is(thrown) && isPassing(thrown, call)) {
    return new EtcdError('UNAVAILABLE', `kvorum: ${thrown.message}`, { cause: thrown });
  }
  if (!KvorumError.is(thrown, 'ERR_FORBIDDEN')) return toEtcdError(thrown, hasToken);
  const options = { cause: thrown };
  // No token helps a foreign web page.
  if ('header' in thrown.details) return new EtcdError('PERMISSION_DENIED', `kvorum: ${thrown.message}`, options);
  if (caller === null || access === null || access.ended(caller) === null) {
    return toEtcdError(thrown, hasToken || caller === null || isIdentified(caller));
  }
  return etcdError('invalidAuthToken', options);
}

/** Returns the status under which the metrics count an error: 500 only for a fault of the node. */
export function metricStatusOf(error: EtcdError): number {
  if (KvorumError.is(error.cause)) return error.cause.status;
  return error instanceof MalformedRequest || error.status === 'UNKNOWN' ? 400 : HTTP_STATUS[error.status];
}
