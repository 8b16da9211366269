/** KeyChecks converts the keys, ranges and values of calls, and checks them against the limits. */
import { invalid, KvorumError } from '../../errors.ts';
import { bytesToKey, prefixEnd, textToKey } from '../../kv/keys.ts';
import type { ByteKey, KeyRange } from '../../kv/types.ts';
import type { Key, Limits, Value } from '../../api/kvorum-node.ts';

const encoder = new TextEncoder();

export class KeyChecks {
  readonly #limits: Limits;

  constructor(limits: Limits) {
    this.#limits = limits;
  }

  key(key: Key): ByteKey {
    const byteKey = this.#limited(key, 0);
    if (byteKey.length === 0) throw new KvorumError('ERR_BAD_KEY', 'a key has at least one byte');
    return byteKey;
  }

  /** Converts an end of a range. It may be empty, or the longest key and one byte to pass that. */
  bound(key: Key): ByteKey {
    return this.#limited(key, 1);
  }

  #limited(key: Key, extraBytes: number): ByteKey {
    if (typeof key !== 'string' && !(key instanceof Uint8Array))
      throw new KvorumError('ERR_BAD_KEY', 'a key is a string or bytes');
    return this.checkLength(typeof key === 'string' ? textToKey(key) : bytesToKey(key), extraBytes);
  }

  /** Returns the key. Throws ERR_TOO_LARGE if it exceeds the limit by more than `extraBytes`. */
  checkLength(byteKey: ByteKey, extraBytes: number): ByteKey {
    const { maxKeyBytes } = this.#limits;
    if (byteKey.length > maxKeyBytes + extraBytes) {
      throw new KvorumError('ERR_TOO_LARGE', `the key has ${byteKey.length} bytes, ${maxKeyBytes} are allowed`, {
        details: { limit: maxKeyBytes },
      });
    }
    return byteKey;
  }

  span(span: { readonly prefix: Key } | { readonly start: Key; readonly end: Key | null }): KeyRange {
    if ('prefix' in span) return prefixBounds(this.bound(span.prefix));
    return { start: this.bound(span.start), end: span.end === null ? null : this.bound(span.end) || null };
  }

  /** Converts the optional end of a range. An empty end is the same as none. */
  end(given: Key | null | undefined): ByteKey | null {
    return given === null || given === undefined ? null : this.bound(given) || null;
  }

  /** Like `span`, but refuses an empty end: an empty variable must not delete all further keys. */
  deletedSpan(span: Parameters<KeyChecks['span']>[0]): KeyRange {
    if ('end' in span && span.end?.length === 0) {
      throw invalid('the end of a deletion must not be empty; null deletes all keys from the start on');
    }
    return this.span(span);
  }

  value(value: Value): Uint8Array {
    if (typeof value !== 'string' && !(value instanceof Uint8Array)) throw invalid('a value is a string or bytes');
    const bytes = typeof value === 'string' ? encoder.encode(value) : value;
    const { maxValueBytes } = this.#limits;
    if (bytes.length > maxValueBytes) {
      throw new KvorumError('ERR_TOO_LARGE', `the value has ${bytes.length} bytes, ${maxValueBytes} are allowed`, {
        details: { limit: maxValueBytes },
      });
    }
    return bytes;
  }
}

export function prefixBounds(prefix: ByteKey): KeyRange {
  return { start: prefix, end: prefixEnd(prefix) };
}
