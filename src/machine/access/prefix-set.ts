/** Keys that begin with one of several prefixes. */
import { bisect } from '../../base/bisect.ts';
import { prefixEnd } from '../../kv/keys.ts';
import type { ByteKey } from '../../kv/types.ts';

export class PrefixSet {
  /** Sorted. None begins with another one, so at most one of them can match a key. */
  readonly #prefixes: readonly ByteKey[];
  /** Prefix of the last key that was found: the next one mostly has it too. */
  #last: ByteKey | null = null;

  constructor(prefixes: readonly ByteKey[]) {
    const least: ByteKey[] = [];
    for (const prefix of prefixes.toSorted()) {
      const last = least.at(-1);
      if (last === undefined || !prefix.startsWith(last)) least.push(prefix);
    }
    this.#prefixes = least;
  }

  has(key: ByteKey): boolean {
    if (this.#last !== null && key.startsWith(this.#last)) return true;
    const prefix = this.#before(key);
    if (prefix === null || !key.startsWith(prefix)) return false;
    this.#last = prefix;
    return true;
  }

  /** Returns true if one prefix has all keys from `start` up to `end`; null: up to the last key. */
  hasRange(start: ByteKey, end: ByteKey | null): boolean {
    const prefix = this.#before(start);
    if (prefix === null || !start.startsWith(prefix)) return false;
    const limit = prefixEnd(prefix);
    return limit === null || (end !== null && end <= limit);
  }

  /** Returns the last prefix that does not sort after a key. */
  #before(key: ByteKey): ByteKey | null {
    const next = bisect(0, this.#prefixes.length, (at) => this.#prefixes[at]! <= key);
    return next === 0 ? null : this.#prefixes[next - 1]!;
  }
}
