/**
 * Refusal of a call by an instance that does not own the shard: ERR_NOT_OWNER, on HTTP status 409
 * with the header `Kvorum-Owner`. The header promises that the call had no effect. So it may only
 * come from the instance itself, never from an error that the user's own code lets through.
 */
import { KvorumError } from '../../errors.ts';
import { sharedState } from '../shared-state.ts';

export const OWNER_HEADER = 'Kvorum-Owner';
/** Marks the response of a handler that `forward` has let in. It is never a refusal. */
export const ADMITTED_HEADER = 'kvorum-admitted';

/** Content of the header. */
export interface OwnerHint {
  readonly space: string;
  readonly shard: number;
  /** Space version that the caller should wait for before it looks up the owner again. */
  readonly version: number;
  /** Address of the owner, null if unknown. */
  readonly address: string | null;
}

/**
 * ERR_NOT_OWNER as a web framework answers it. fastify, express and koa read `status` or
 * `statusCode`, and `headers`.
 */
export class NotOwnerError extends KvorumError {
  readonly statusCode = 409;
  readonly headers: Readonly<Record<string, string>>;

  constructor(hint: OwnerHint) {
    const { space, shard } = hint;
    super('ERR_NOT_OWNER', `another instance owns shard ${shard} of ${JSON.stringify(space)}`, {
      details: { ...hint },
    });
    this.headers = { [OWNER_HEADER]: ownerHeader(hint) };
  }
}

/**
 * Encodes a hint like the query of a URL.
 *
 * @example
 * ownerHeader({ space: 'orders', shard: 17, version: 1797703200000123, address: '10.0.0.7:8080' });
 * // 'space=orders&shard=17&version=1797703200000123&address=10.0.0.7%3A8080'
 */
export function ownerHeader({ space, shard, version, address }: OwnerHint): string {
  const query = new URLSearchParams({ space, shard: String(shard), version: String(version) });
  if (address !== null) query.set('address', address);
  return query.toString();
}

/** Decodes a hint. Returns null for anything that `ownerHeader` does not write. */
export function parseOwnerHeader(header: string): OwnerHint | null {
  const query = new URLSearchParams(header);
  const space = query.get('space');
  const shard = numberOf(query.get('shard'));
  const version = numberOf(query.get('version'));
  if (space === null || shard === null || version === null) return null;
  return { space, shard, version, address: query.get('address') };
}

function numberOf(digits: string | null): number | null {
  return digits !== null && /^\d{1,16}$/u.test(digits) ? Number(digits) : null;
}

/** Reads the header of a response, or of an error that a framework would answer with it. */
export function hintIn(carrier: unknown): OwnerHint | null {
  if (typeof carrier !== 'object' || carrier === null || !('headers' in carrier)) return null;
  const header = headerOf(carrier.headers, OWNER_HEADER.toLowerCase());
  return header === null || headerOf(carrier.headers, ADMITTED_HEADER) !== null ? null : parseOwnerHeader(header);
}

/** `headers` is a Headers object, or a plain object as node:http, undici and got have it. */
function headerOf(headers: unknown, lowerName: string): string | null {
  if (typeof headers !== 'object' || headers === null) return null;
  if ('get' in headers && typeof headers.get === 'function') {
    const value: unknown = headers.get(lowerName);
    return typeof value === 'string' ? value : null;
  }
  for (const [name, value] of Object.entries(headers)) {
    if (name.toLowerCase() === lowerName && typeof value === 'string') return value;
  }
  return null;
}

/** Errors that the user's function has thrown after `run` had started it. */
const escaped = sharedState('errorsAfterEffect', () => new WeakSet<object>());

/**
 * Marks an error that ends a call which `run` has started. The call may have had an effect, so no
 * caller may treat the error as a refusal. An error with the header, of a nested `run` for example,
 * is replaced by one without it.
 */
export function afterEffect(error: unknown): unknown {
  if (typeof error !== 'object' || error === null) return error;
  const marked =
    hintIn(error) === null && !(KvorumError.is(error, 'ERR_NOT_OWNER') && error.outcome === 'none')
      ? error
      : new KvorumError('ERR_NOT_OWNER', error instanceof Error ? error.message : 'a nested call was refused', {
          outcome: 'unknown',
          cause: error,
        });
  escaped.add(marked);
  return marked;
}

export function isAfterEffect(error: unknown): boolean {
  return typeof error === 'object' && error !== null && escaped.has(error);
}
