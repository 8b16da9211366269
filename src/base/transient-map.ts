/**
 * TransientMap is a map for short-lived entries, such as the calls in progress of a connection.
 *
 * V8 replaces the hash table of a Map after a few deletions. A replaced table keeps its entries,
 * and a table in the old generation gets its successor there. So the entries of a long-lived Map
 * survive until a full collection, with all that they refer to. A new Map is young, and its
 * replaced tables die young. So this class moves its entries to a new Map from time to time.
 */

/** Deletions between two moves: few enough that a map does not survive two young collections. */
const DELETIONS_PER_MOVE = 128;
/** A larger map does not move: the copy would take long, and its entries live long anyway. */
const MAX_MOVED_ENTRIES = 4096;

export class TransientMap<K, V extends object | number | string | symbol> {
  #map = new Map<K, V>();
  #deletions = 0;

  get size(): number {
    return this.#map.size;
  }

  has(key: K): boolean {
    return this.#map.has(key);
  }

  get(key: K): V | undefined {
    return this.#map.get(key);
  }

  set(key: K, value: V): void {
    const { size } = this.#map;
    // A move copies at most one entry for each deletion.
    if (this.#deletions >= Math.max(DELETIONS_PER_MOVE, size) && size <= MAX_MOVED_ENTRIES) {
      this.#map = new Map(this.#map);
      this.#deletions = 0;
    }
    this.#map.set(key, value);
  }

  delete(key: K): boolean {
    this.#deletions++;
    return this.#map.delete(key);
  }

  clear(): void {
    this.#map.clear();
  }

  /** Returns the present keys, in the order of their insertion. */
  keys(): K[] {
    return [...this.#map.keys()];
  }

  /** Returns the present values, in the order of their insertion. */
  values(): V[] {
    return [...this.#map.values()];
  }

  /** Visits the entries, like a Map. An entry that is added during the loop may be left out. */
  *[Symbol.iterator](): Generator<readonly [K, V]> {
    for (const key of this.#map.keys()) {
      // The entries may have moved since the start of the loop.
      const value = this.#map.get(key);
      if (value !== undefined) yield [key, value];
    }
  }
}
