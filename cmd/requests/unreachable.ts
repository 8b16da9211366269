/** Errors of commands that did not reach the HTTP API of a node. */
import { KvorumError, messageOf } from '../../src/errors.ts';
import { EXIT, exitCodeOf } from '../exit.ts';

const RENEWAL = 'renew the certificates with `kvorum init` and install its files, or correct the clock of this machine';

function hasExpiredCertificate(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  return (error as NodeJS.ErrnoException).code === 'CERT_HAS_EXPIRED' || hasExpiredCertificate(error.cause);
}

/** `errors`: the error of each node. */
export function noNode(errors: readonly unknown[]): KvorumError {
  const hint = errors.length === 0 ? 'no endpoint was given:' : 'is a cluster running?';
  const advice = errors.some(hasExpiredCertificate) ? RENEWAL : `${hint} see \`kvorum local --help\``;
  return new KvorumError(
    'ERR_UNAVAILABLE',
    `no node of --endpoints could be reached: ${errors.map(messageOf).join('; ')} (${advice})`,
  );
}

/** Adds the advice of `noNode` to an error of the client library about an expired certificate. */
export function explainCertificate(error: unknown): unknown {
  if (!KvorumError.is(error) || !hasExpiredCertificate(error)) return error;
  const { code, message, outcome, details } = error;
  return new KvorumError(code, `${message} (${RENEWAL})`, { outcome, details, cause: error });
}

/** Whether a node has answered, and has refused the caller. */
export function isRefusal(error: unknown): error is KvorumError {
  return KvorumError.is(error, 'ERR_UNAUTHENTICATED') || KvorumError.is(error, 'ERR_FORBIDDEN');
}

/** Returns the error of a command that no node has served. A node that refuses is not down. */
export function errorOfAll(errors: readonly unknown[]): KvorumError {
  const tooOld = errors.find((error) => KvorumError.is(error, 'ERR_WRONG_PROTOCOL'));
  return errors.find(isRefusal) ?? tooOld ?? noNode(errors);
}

/**
 * Replaces the error of a node that has no resource at the URL of a request, if an endpoint has a
 * path. Otherwise `http://HOST:7101/v1` would look like a missing key.
 */
export function explainNoResource(error: unknown, endpoints: readonly URL[]): unknown {
  const wrong = endpoints.find(({ pathname }) => pathname.length > 1);
  if (wrong === undefined || !KvorumError.is(error, 'ERR_NOT_FOUND')) return error;
  if (error.details['isUnknownPath'] !== true) return error;
  const advice = `leave out ${wrong.pathname}, unless a proxy needs it`;
  return new KvorumError('ERR_CONFIG', `${wrong.href} of --endpoints is not the HTTP API of a node: ${advice}`, {
    cause: error,
  });
}

/** Returns null for an error that says that no node could answer, and throws any other error. */
export function nullIfUnavailable(error: unknown): null {
  if (exitCodeOf(error) === EXIT.unavailable) return null;
  throw error;
}
