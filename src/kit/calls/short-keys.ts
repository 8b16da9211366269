/** The short form of an idempotency key, for providers that allow only 36 to 64 characters. */
import { hash } from 'node:crypto';

const UUID = /^[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}$/iu;

/**
 * Returns a UUID of version 8 (RFC 9562) with 122 bits of the key's SHA-256. A UUID stays as it is,
 * so a key has the same short form whether a step or its `httpClient` shortens it, or both.
 *
 * Open runs have sent these keys, so the result for a key must never change.
 */
export function uuidOfKey(key: string): string {
  if (UUID.test(key)) return key;
  const bytes = hash('sha256', key, 'buffer');
  bytes[6] = 0x80 | (bytes[6]! & 0x0f);
  bytes[8] = 0x80 | (bytes[8]! & 0x3f);
  return bytes.toString('hex', 0, 16).replace(/^(.{8})(.{4})(.{4})(.{4})/u, '$1-$2-$3-$4-');
}
