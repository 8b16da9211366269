/**
 * ValueCache keeps the entities of an instance in memory until their shard ends.
 *
 * Other programs may write the same values, so a read uses only a young value. An update may begin
 * with a value of any age, because the store checks its write. With `soleWriter`, nobody else
 * writes, so a value never grows old.
 */
import { leaseNow, type ClientEnvironment } from '../../base/environment.ts';
import type { Shard } from '../shards/shard.ts';
import type { StoredValue, ValuePlace } from './change.ts';

/** Longest time for which a read may miss the write of another client. */
const MAX_AGE_MS = 1000;
export const MAX_CACHED_VALUES = 50_000;
export const MAX_CACHED_BYTES = 64 * 2 ** 20;
/** Part of both limits that an eviction leaves. Finding the oldest entry of a Map is slow. */
const KEPT_PART = 0.9;

/** The rules by which a cached value may answer a read. */
export interface Freshness {
  readonly isSoleWriter: boolean;
  /** `OwnWrites.count` for a key of the cluster. Absent for a row, and for a sole writer. */
  readonly countOwnWrites?: (() => number) | undefined;
}

interface Cached {
  readonly value: StoredValue;
  readonly store: object;
  /** Start of the request that has given the value. Its response may have been slow. */
  readonly askedAt: number;
  /** Result of `countOwnWrites` for as long as this client has not written the value again. */
  readonly ownWrites: number | undefined;
  /** Names of all cached values of the same shard. */
  readonly siblings: Set<string>;
}

export class ValueCache {
  /** The least recently used value comes first. */
  readonly #values = new Map<string, Cached>();
  readonly #byShard = new WeakMap<object, Set<string>>();
  readonly #environment: ClientEnvironment;
  #bytes = 0;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /** Returns a value only if a read may be answered with it. */
  get(name: string, place: ValuePlace, { isSoleWriter, countOwnWrites }: Freshness): StoredValue | undefined {
    const cached = this.#use(name, place);
    if (cached === undefined || isSoleWriter) return cached?.value;
    if (leaseNow(this.#environment) - cached.askedAt >= MAX_AGE_MS) return undefined;
    return cached.ownWrites === countOwnWrites?.() ? cached.value : undefined;
  }

  delete(name: string): void {
    const cached = this.#values.get(name);
    if (cached === undefined) return;
    this.#values.delete(name);
    cached.siblings.delete(name);
    this.#bytes -= sizeOf(name, cached.value);
  }

  /** Returns `place` with this cache before it. Only one request for a name may run at a time. */
  before(place: ValuePlace, name: string, shard: Pick<Shard, 'signal'>, freshness: Freshness): ValuePlace {
    const { store } = place;
    /** Called before a request. Returns the function that caches its result. */
    const begin = (): ((value: StoredValue, isWritten?: boolean) => StoredValue) => {
      const [askedAt, before] = [leaseNow(this.#environment), freshness.countOwnWrites?.()];
      return (value, isWritten = false) => {
        this.delete(name);
        // After a deletion, `load` may give a fallback, which a sole writer would never see.
        if (shard.signal.aborted || (isWritten && freshness.isSoleWriter && value.bytes === null)) return value;
        const ownWrites = before === undefined ? before : before + Number(isWritten);
        this.#add(name, { value, store, askedAt, ownWrites, siblings: this.#namesOf(shard) });
        return value;
      };
    };
    return {
      store,
      read: async (timeoutMs) => this.get(name, place, freshness) ?? begin()(await place.read(timeoutMs)),
      write: async (changes, guess) => {
        const keep = begin();
        const writing = place.write(changes, guess ?? this.#use(name, place)?.value ?? null);
        // A failed write may have taken effect.
        const result = await writing.finally(() => this.delete(name));
        if ('written' in result) keep(result.written, true);
        else if ('confirmed' in result) keep(result.confirmed);
        else if ('read' in result) keep(result.read);
        return result;
      },
    };
  }

  #use(name: string, { store }: ValuePlace): Cached | undefined {
    const cached = this.#values.get(name);
    if (cached?.store !== store) return undefined;
    this.#values.delete(name);
    this.#values.set(name, cached);
    return cached;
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

function sizeOf(name: string, { bytes, row }: StoredValue): number {
  return 2 * name.length + (row === undefined ? 1 : 2) * (bytes?.length ?? 0);
}
