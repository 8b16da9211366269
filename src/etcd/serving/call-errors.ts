/** Chooses the error that the client of a failed call gets, and the HTTP status of an error. */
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
  readonly isStream: boolean;
  /** The call is a stream that has sent a response. */
  readonly hasSent: boolean;
}

/** Translates the error of a call. A refusal tells the client whether a new token would help. */
export function clientErrorOf(thrown: unknown, { access, caller, hasToken, isStream, hasSent }: FailedCall): EtcdError {
  if (isStream && (KvorumError.is(thrown, 'ERR_OVERLOADED') || KvorumError.is(thrown, 'ERR_RATE_LIMITED'))) {
    // Clients open a stream again only after UNAVAILABLE.
    return new EtcdError('UNAVAILABLE', `kvorum: ${thrown.message}`, { cause: thrown });
  }
  if (!KvorumError.is(thrown, 'ERR_FORBIDDEN')) return toEtcdError(thrown, hasToken);
  const options = { cause: thrown };
  // No token helps a foreign web page.
  if ('header' in thrown.details) return new EtcdError('PERMISSION_DENIED', `kvorum: ${thrown.message}`, options);
  if (caller === null || access === null || access.ended(caller) === null) {
    return toEtcdError(thrown, hasToken || caller === null || isIdentified(caller));
  }
  return hasSent ? streamTokenEnded() : etcdError('invalidAuthToken', options);
}

/** Returns the status under which the metrics count an error: 500 only for a fault of the node. */
export function metricStatusOf(error: EtcdError): number {
  if (KvorumError.is(error.cause)) return error.cause.status;
  return error instanceof MalformedRequest || error.status === 'UNKNOWN' ? 400 : HTTP_STATUS[error.status];
}
