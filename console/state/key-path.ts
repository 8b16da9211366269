/** Paths and values of keys in the HTTP API. */
import type { Entry } from './types.ts';

/** Headers of a request for an entry, not for its bare value. */
export const AS_ENTRY = { accept: 'application/vnd.kvorum.entry+json' };

export interface NamedKey {
  readonly key: string;
  readonly keyEncoding?: 'base64url';
}

type Query = Readonly<Record<string, string | number | undefined>>;

/** Path of a key. All keys go as base64url, because proxies change some of the others. */
export function pathOfKey({ key, keyEncoding }: NamedKey, options: Query = {}): string {
  const name =
    keyEncoding === 'base64url'
      ? key
      : new TextEncoder().encode(key).toBase64({ alphabet: 'base64url', omitPadding: true });
  return withQuery(`/v1/kv/${name}`, { keyEncoding: 'base64url', ...options });
}

/** Adds the options that have a value. */
export function withQuery(path: string, options: Query): string {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  return `${path}?${new URLSearchParams(given.map(([name, value]): [string, string] => [name, String(value)]))}`;
}

export function bytesOf({ value, encoding }: Pick<Entry, 'value' | 'encoding'>): Uint8Array<ArrayBuffer> {
  if (encoding === 'utf8') return new TextEncoder().encode(value);
  return Uint8Array.fromBase64(value);
}
