import { isUtf8 } from 'node:buffer';
import type { Key } from '../../src/api/kvorum-node.ts';
import { KEY_PREFIX } from '../../src/http/request/key-path.ts';

/**
 * Returns the path and query of a key, such as `/v1/kv/a%20b`. Inverse of `keyOfPath`.
 * Keys that a path cannot carry safely get `?keyEncoding=base64url`.
 */
export function pathOfKey(key: Key): string {
  const bytes = typeof key === 'string' ? Buffer.from(key, 'utf8') : Buffer.from(key);
  if (isUtf8(bytes)) {
    const text = bytes.toString('utf8');
    const segments = text.split('/');
    const tidy = segments.every(
      (segment, i) => segment !== '.' && segment !== '..' && (segment !== '' || (i > 0 && i === segments.length - 1)),
    );
    if (tidy) return KEY_PREFIX + segments.map(encodeURIComponent).join('/');
  }
  return `${KEY_PREFIX}${bytes.toString('base64url')}?keyEncoding=base64url`;
}
