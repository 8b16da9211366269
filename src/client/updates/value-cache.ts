/** ValueCache keeps the entities of an instance in memory until their shard ends. */
import type { Shard } from '../shards/shard.ts';
import type { StoredValue, ValuePlace } from './change.ts';

export const MAX_CACHED_VALUES = 50_000;
export const MAX_CACHED_BYTES = 64 * 2 ** 20;
/** Part of both limits that an eviction leaves. Finding the oldest entry of a Map is slow. */
const KEPT_PART = 0.9;

interface Cached {
  readonly value: StoredValue;
  readonly store: object;
  /** Names of all cached values of the same shard. */
  readonly siblings: Set<string>;
}

export class ValueCache {
  /** The least recently used value comes first. */
  readonly #values = new Map<string, Cached>();
  readonly #byShard = new WeakMap<object, Set<string>>();
  #bytes = 0;

  get(name: string, { store }: ValuePlace): StoredValue | undefined {
    const cached = this.#values.get(name);
    if (cached?.store !== store) return undefined;
    this.#values.delete(name);
    this.#values.set(name, cached);
    return cached.value;
  }

  delete(name: string): void {
    const cached = this.#values.get(name);
    if (cached === undefined) return;
    this.#values.delete(name);
    cached.siblings.delete(name);
    this.#bytes -= sizeOf(name, cached.value);
  }

  /** Returns `place` with this cache before it. Only one request for a name may run at a time. */
  before(place: ValuePlace, name: string, shard: Pick<Shard, 'signal'>): ValuePlace {
    const { store } = place;
    const keep = (value: StoredValue): StoredValue => {
      this.delete(name);
      if (!shard.signal.aborted) this.#add(name, { value, store, siblings: this.#namesOf(shard) });
      return value;
    };
    return {
      store,
      read: async (timeoutMs) => this.get(name, place) ?? keep(await place.read(timeoutMs)),
      write: async (...write) => {
        // A failed write may have taken effect.
        const result = await place.write(...write).finally(() => this.delete(name));
        if ('written' in result) keep(result.written);
        return result;
      },
    };
  }

  #add(name: string, cached: Cached): void {
    this.#values.set(name, cached);
    cached.siblings.add(name);
    this.#bytes += sizeOf(name, cached.value);
    if (this.#fits(1)) return;
    for (const oldest of this.#values.keys()) {
      this.delete(oldest);
      if (this.#fits(KEPT_PART)) return;
    }
  }

  #fits(part: number): boolean {
    return this.#values.size <= MAX_CACHED_VALUES * part && this.#bytes <= MAX_CACHED_BYTES * part;
  }

  #namesOf(shard: Pick<Shard, 'signal'>): Set<string> {
    const known = this.#byShard.get(shard);
    if (known !== undefined) return known;
    const names = new Set<string>();
    this.#byShard.set(shard, names);
    shard.signal.addEventListener('abort', () => {
      for (const name of names) this.delete(name);
    });
    return names;
  }
}

function sizeOf(name: string, { bytes }: StoredValue): number {
  return 2 * name.length + (bytes?.length ?? 0);
}
