/**
 * Determines whether a routed call certainly had no effect, so that it may be repeated. Either the
 * instance refused it, or no connection to the instance was made. In doubt the call had an effect.
 */
import { KvorumError } from '../../errors.ts';
import { hintIn, isAfterEffect, type OwnerHint } from './not-owner.ts';

export interface RoutedTo {
  readonly space: string;
  readonly shard: number;
  readonly address: string;
}

/** Finds the header `Kvorum-Owner` for this shard in the result of the user's function. */
export function refusalInResult(result: unknown, to: RoutedTo): OwnerHint | null {
  return ofShard(hintIn(result), to);
}

/** Finds the header in ERR_NOT_OWNER, and in errors with a response (axios, got, ky). */
export function refusalInError(error: unknown, to: RoutedTo): OwnerHint | null {
  if (isAfterEffect(error)) return null;
  const response = typeof error === 'object' && error !== null && 'response' in error ? error.response : null;
  return ofShard(hintIn(error) ?? hintIn(response), to);
}

function ofShard(hint: OwnerHint | null, { space, shard }: RoutedTo): OwnerHint | null {
  return hint !== null && hint.space === space && hint.shard === shard ? hint : null;
}

/** Error codes of failed connection attempts in Node.js, undici and Bun. */
const NOT_CONNECTED: ReadonlySet<unknown> = new Set([
  'ECONNREFUSED',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EHOSTUNREACH',
  'ENETUNREACH',
  'EHOSTDOWN',
  'ENETDOWN',
  'UND_ERR_CONNECT_TIMEOUT',
  'ConnectionRefused',
]);
/**
 * Counts only if the system call was a connect: HTTP clients use this code for late responses too.
 */
const TIMED_OUT = 'ETIMEDOUT';
const CONNECTING: ReadonlySet<unknown> = new Set(['connect', 'getaddrinfo']);
/** Maximum depth at which a wrapped error is searched for. */
const MAX_DEPTH = 4;

/** Returns whether the call never reached the instance. */
export function isNotConnected(error: unknown, { address }: RoutedTo): boolean {
  return failedToConnect(error, targetOf(address), 0);
}

function failedToConnect(error: unknown, target: Target, depth: number): boolean {
  if (typeof error !== 'object' || error === null || depth > MAX_DEPTH) return false;
  // Errors of a Kvorum client, and of a call that has run, concern other connections.
  if (KvorumError.is(error) || isAfterEffect(error)) return false;
  const { code, syscall, cause, errors } = error as Readonly<Record<string, unknown>>;
  // A name may have several addresses. All of them must have failed.
  if (Array.isArray(errors) && errors.length > 0) {
    return errors.every((each) => failedToConnect(each, target, depth + 1));
  }
  if (code === TIMED_OUT) return CONNECTING.has(syscall) && isOf(target, error);
  if (NOT_CONNECTED.has(code)) return (syscall === undefined || CONNECTING.has(syscall)) && isOf(target, error);
  return cause !== undefined && failedToConnect(cause, target, depth + 1);
}

interface Target {
  /** Empty if the address has none. */
  readonly host: string;
  /** Null if the address has none. */
  readonly port: number | null;
}

const ADDRESS = /^(?:([a-z][a-z\d+.-]*):\/\/)?([^/:]*|\[[^\]]*\])(?::(\d+))?(?:\/|$)/iu;

const DEFAULT_PORTS: Readonly<Record<string, number>> = { http: 80, https: 443 };

/** Parses `10.0.0.7:8080` or a URL. */
function targetOf(address: string): Target {
  const [, scheme = '', host = '', port] = ADDRESS.exec(address) ?? [];
  return { host, port: port === undefined ? (DEFAULT_PORTS[scheme.toLowerCase()] ?? null) : Number(port) };
}

/**
 * Returns whether the failed connection was to this instance, according to the error. A call may
 * also connect to others, such as a database, after it had its effect.
 */
function isOf({ host, port }: Target, error: object): boolean {
  const { address, hostname, port: failedPort } = error as Readonly<Record<string, unknown>>;
  if (port !== null && typeof failedPort === 'number' && failedPort !== port) return false;
  if (host !== '' && typeof hostname === 'string' && hostname.toLowerCase() !== host.toLowerCase()) return false;
  const isIpv4 = /^\d+\.\d+\.\d+\.\d+$/u.test(host);
  return !(isIpv4 && typeof address === 'string' && address !== host);
}
