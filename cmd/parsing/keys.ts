/** Encodes keys of the command line for paths and queries of the HTTP API. */
import { KvorumError } from '../../src/errors.ts';
import { UsageError } from '../exit.ts';

export type KeyEncoding = 'utf8' | 'base64url';

export interface EncodedKey {
  /** Percent-encoded, without the leading `/v1/kv/`. */
  readonly path: string;
  /** Sent as query option `keyEncoding` if it is not utf8. */
  readonly keyEncoding: KeyEncoding;
}

/** True for text that a URL path cannot carry, because proxies and URL parsers normalize it. */
function needsBase64(key: string): boolean {
  if (key.startsWith('/') || key.includes('//')) return true;
  return key.split('/').some((segment) => segment === '.' || segment === '..');
}

/** @throws KvorumError ERR_BAD_KEY */
export function encodeKey(key: string, encoding: KeyEncoding): EncodedKey {
  if (encoding === 'base64url') return { path: checkBase64(key), keyEncoding: 'base64url' };
  checkText(key);
  if (key === '') throw new KvorumError('ERR_BAD_KEY', 'the key is empty');
  if (needsBase64(key)) return { path: Buffer.from(key, 'utf8').toString('base64url'), keyEncoding: 'base64url' };
  return { path: key.split('/').map(encodeURIComponent).join('/'), keyEncoding: 'utf8' };
}

/**
 * Encodes a prefix, which may be empty. A query can carry any text, so only bytes need base64url.
 */
export function encodePrefix(prefix: string, encoding: KeyEncoding): { prefix: string; keyEncoding: KeyEncoding } {
  if (encoding === 'base64url') return { prefix: checkBase64(prefix), keyEncoding: 'base64url' };
  checkText(prefix);
  return { prefix, keyEncoding: 'utf8' };
}

/** Returns the key for the client library, as text or bytes. @throws KvorumError ERR_BAD_KEY */
export function keyOf(key: string, encoding: KeyEncoding): string | Uint8Array {
  if (encoding === 'base64url') return Buffer.from(checkBase64(key), 'base64url');
  checkText(key);
  if (key === '') throw new KvorumError('ERR_BAD_KEY', 'the key is empty');
  return key;
}

/** Encodes a name, for example of a lock, as one segment of a path. @throws UsageError */
export function encodeName(name: string): string {
  return encodeURIComponent(checkName(name));
}

/** @throws UsageError */
export function checkName(name: string): string {
  const wrong =
    name === ''
      ? 'is empty'
      : name === '.' || name === '..'
        ? 'cannot stand in a path'
        : name.includes('\uFFFD')
          ? 'is not UTF-8 (or holds U+FFFD)'
          : null;
  if (wrong !== null) throw new UsageError(`the name ${wrong}`);
  return name;
}

function checkBase64(key: string): string {
  if (!/^[A-Za-z0-9_-]+$/.test(key) || Buffer.from(key, 'base64url').toString('base64url') !== key) {
    throw new KvorumError('ERR_BAD_KEY', `"${key}" is not base64url without padding`);
  }
  return key;
}

/** Rejects U+FFFD, by which Node.js replaces bytes that are not UTF-8: the key would be wrong. */
function checkText(key: string): void {
  if (key.includes('\uFFFD')) {
    throw new KvorumError(
      'ERR_BAD_KEY',
      'the key is not UTF-8 (or holds U+FFFD); give its bytes with --key-encoding base64url',
    );
  }
}
