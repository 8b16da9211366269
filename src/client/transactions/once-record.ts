/** The record in which a transaction with `once` stores its result for repetitions. */
import { MAX_TTL_MS } from '../../api/client-limits.ts';
import { durationMs } from '../../base/duration-option.ts';
import { isPlainObject, jsonText } from '../../base/stored-json.ts';
import { utf8 } from '../../base/utf8.ts';
import { hashOfBytes } from '../../base/xxh32.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import { checkNames } from '../calls/unknown-options.ts';
import { checkKeyTtl } from '../locks/key-leases.ts';
import type { KitEffect, TransactOptions } from './transaction-types.ts';

export interface OnceRecord {
  readonly key: string;
  readonly ttlMs: number;
  /** Hash of the option `request`. */
  readonly request: string | undefined;
}

export interface StoredRecord {
  readonly result?: unknown;
  readonly request?: string;
  /** Only in records of the kit, and not in those of 0.8.0. */
  readonly effect?: KitEffect;
}

/** Throws ERR_INVALID_ARGUMENT for an invalid option. `prefix`: that of all records. */
export function recordOf(prefix: string, once: TransactOptions['once']): OnceRecord | null {
  if (once === undefined) return null;
  const { key, ttl = MAX_TTL_MS, request } = typeof once === 'object' && once !== null ? once : { key: once };
  if (typeof key !== 'string' || key === '' || !key.isWellFormed()) {
    throw invalidOption('once', 'must be an idempotency key of at least one character, or { key, ttl, request }');
  }
  if (typeof once === 'object') checkNames('transact', once, { key: 1, ttl: 1, request: 1 }, 'once.');
  const ttlMs = checkKeyTtl('once.ttl', durationMs('once.ttl', ttl));
  return { key: prefix + key, ttlMs, request: request === undefined ? undefined : hashOf(request) };
}

/** `result`: JSON text, or null for undefined. */
export function recordText({ request }: OnceRecord, result: string | null, effect: KitEffect | undefined): string {
  const fields = [
    result && `"result":${result}`,
    request && `"request":"${request}"`,
    effect && `"effect":"${effect}"`,
  ];
  return `{${fields.filter(Boolean).join(',')}}`;
}

/** Throws ERR_IDEMPOTENCY_MISMATCH if both calls have named their requests, and these differ. */
export function resultOf({ key, request }: Omit<OnceRecord, 'ttlMs'>, stored: StoredRecord): unknown {
  if (request === undefined || (stored.request ?? request) === request) return stored.result;
  const message = `the record ${JSON.stringify(key)} belongs to another request: give each request a key of its own`;
  throw new KvorumError('ERR_IDEMPOTENCY_MISMATCH', message, { details: { key } });
}

/** Ignores the order of fields. Stored records have this hash, so it must never change. */
export function hashOf(request: unknown): string {
  // The JSON of a `Buffer` has all its bytes, and a request is never read back.
  const text = jsonText('once.request', request, (part) =>
    ArrayBuffer.isView(part) ? ((part as { toJSON?(): unknown }).toJSON?.() ?? part) : part,
  );
  const sorted: unknown = JSON.parse(text, (_, part: unknown) =>
    typeof part === 'object' && part !== null && isPlainObject(part)
      ? Object.fromEntries(Object.entries(part).toSorted(([a], [b]) => (a < b ? -1 : 1)))
      : part,
  );
  const bytes = utf8(JSON.stringify(sorted));
  return [0, 1].map((seed) => (hashOfBytes(bytes, seed) >>> 0).toString(16).padStart(8, '0')).join('');
}
