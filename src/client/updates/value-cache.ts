/**
 * ValueCache keeps the entities of an instance in memory until their shard ends.
 *
 * Other programs may write the same values, so a read asks the store. An update may begin with a
 * value of any age, because the store checks its write. With `soleWriter`, nobody else writes, so
 * the cache serves reads too.
 *
 * But a write with an unknown outcome may be committed at any later time, for as long as its key
 * has the revision that it demands. So a sole writer trusts no value with that revision. A row has
 * no revision: after such a write, its shard is claimed again, which waits for the outcome.
 */
import { KvorumError } from '../../errors.ts';
import type { Shard } from '../shards/shard.ts';
import type { Changes, StoredValue, ValuePlace, WriteResult } from './change.ts';

export const MAX_CACHED_VALUES = 50_000;
export const MAX_CACHED_BYTES = 64 * 2 ** 20;
/** Part of both limits that an eviction leaves. Finding the oldest entry of a Map is slow. */
const KEPT_PART = 0.9;
/** Number of unknown outcomes from which a sole writer trusts no further value of their shard. */
export const MAX_UNKNOWN_OUTCOMES = 1000;

interface Cached {
  readonly value: StoredValue;
  readonly store: object;
  /** A write with an unknown outcome may still replace the value. */
  readonly isUncertain: boolean;
  /** Names of all cached values of the same shard. */
  readonly siblings: Set<string>;
}

interface ShardValues {
  /** Names of the cached values. */
  readonly names: Set<string>;
  /** By `outcomeName`: the revision that a write with an unknown outcome demands. */
  readonly unknown: Map<string, number>;
}

export class ValueCache {
  /** The least recently used value comes first. */
  readonly #values = new Map<string, Cached>();
  readonly #byShard = new WeakMap<object, ShardValues>();
  #bytes = 0;

  /** Returns a value only if a sole writer may respond to a read with it. */
  get(name: string, place: ValuePlace): StoredValue | undefined {
    const cached = this.#use(name, place);
    return cached?.isUncertain === false ? cached.value : undefined;
  }

  delete(name: string): void {
    const cached = this.#values.get(name);
    if (cached === undefined) return;
    this.#values.delete(name);
    cached.siblings.delete(name);
    this.#bytes -= sizeOf(name, cached.value);
  }

  /** Returns `place` with this cache before it. Only one request for a name may run at a time. */
  before(place: ValuePlace, name: string, shard: Pick<Shard, 'signal'>, isSoleWriter: boolean): ValuePlace {
    const { store } = place;
    const keep = (value: StoredValue, isWritten = false): StoredValue => {
      this.delete(name);
      // After a deletion, `load` may give a fallback, which a sole writer would never see.
      if (shard.signal.aborted || (isWritten && isSoleWriter && value.bytes === null)) return value;
      const { names: siblings, unknown } = this.#valuesOf(shard);
      const isUncertain = unknown.size > 0 && mayBeReplaced(unknown, name, value);
      this.#add(name, { value, store, isUncertain, siblings });
      return value;
    };
    return {
      store,
      read: async (timeoutMs) =>
        (isSoleWriter ? this.get(name, place) : undefined) ?? keep(await place.read(timeoutMs)),
      write: async (changes, guess) => {
        let demanded: number | undefined;
        const apply: Changes['apply'] = async (stored) => {
          const next = await changes.apply(stored);
          if (next) demanded = stored.revision;
          return next;
        };
        let result: WriteResult;
        try {
          result = await place.write({ ...changes, apply }, guess ?? this.#use(name, place)?.value ?? null);
        } catch (error) {
          if (demanded !== undefined && !(KvorumError.is(error) && error.outcome === 'none')) {
            const { unknown } = this.#valuesOf(shard);
            if (unknown.size < MAX_UNKNOWN_OUTCOMES) unknown.set(outcomeName(name, demanded), demanded);
          }
          throw error;
        } finally {
          // A failed write may have taken effect.
          this.delete(name);
        }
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

  #valuesOf(shard: Pick<Shard, 'signal'>): ShardValues {
    const known = this.#byShard.get(shard);
    if (known !== undefined) return known;
    const names = new Set<string>();
    const values = { names, unknown: new Map<string, number>() };
    this.#byShard.set(shard, values);
    shard.signal.addEventListener('abort', () => {
      for (const name of names) this.delete(name);
    });
    return values;
  }
}

/** A missing key has the revision 0 again after each deletion, so its write is never ruled out. */
function outcomeName(name: string, revision: number | undefined): string {
  return `${revision === 0} ${name}`;
}

/** Whether a write with an unknown outcome may replace a value. Forgets one that it rules out. */
function mayBeReplaced(unknown: Map<string, number>, name: string, { revision }: StoredValue): boolean {
  if (revision === undefined) return false;
  if (unknown.size >= MAX_UNKNOWN_OUTCOMES || unknown.get(outcomeName(name, revision)) === revision) return true;
  unknown.delete(outcomeName(name, revision));
  return false;
}

function sizeOf(name: string, { bytes, row }: StoredValue): number {
  return 2 * name.length + (row === undefined ? 1 : 2) * (bytes?.length ?? 0);
}
