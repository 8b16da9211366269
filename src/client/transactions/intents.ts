/**
 * Intents tells which commits of a client would conflict with a transaction, so that it can wait
 * for them instead of failing.
 *
 * A group declares an *intent* on each key that it writes, and the readers of that key wait. A call
 * that is slow or starving also declares what it reads, and then the writers wait. Otherwise a job
 * that lists `inbox/` would lose again and again against the requests of its own process. Additions
 * wait for no writer. So a call that has lost also declares the keys that it both reads and writes,
 * and the additions to these keys wait.
 */

/** Keys and prefixes that the last attempt of a call has used. */
export interface Footprint {
  readonly reads: readonly string[];
  readonly prefixes: readonly string[];
  /** Keys with an interval. */
  readonly numbers: readonly string[];
  /** Includes deletions. */
  readonly puts: readonly string[];
  readonly additions: readonly string[];
}

type Found<G> = (group: G, name: string) => void;

export class Intents<G extends object> {
  /** By keys, and by the prefixes that a group both lists and writes. */
  readonly #writers = new Map<string, G>();
  readonly #readers = new Map<string, G>();
  /** Keys and prefixes that calls have read before they lost. */
  readonly #losers = new Map<string, G>();
  readonly #listers = new Map<string, G>();
  /** Includes the lengths of the prefixes in `#listers`, so that a key needs few lookups. */
  readonly #prefixLengths = new Set<number>();
  /** Keys that calls have both read and written before they lost. */
  readonly #changers = new Map<string, G>();
  /** Newest group that adds to a key. Nothing waits for it. */
  readonly #adders = new Map<string, G>();
  /** The intents of each group. */
  readonly groups = new Map<G, [Map<string, G>, string][]>();

  /** `readsNumbers`: the additions count as reads and puts. */
  declareWrites(group: G, footprint: Footprint, readsNumbers: boolean): void {
    for (const key of footprint.puts) this.#declare(this.#writers, key, group);
    for (const prefix of changedPrefixes(footprint)) this.#declare(this.#writers, prefix, group);
    for (const key of footprint.additions) {
      if (readsNumbers) this.#declare(this.#writers, key, group);
      else this.#take(this.#adders, key, group);
    }
  }

  declareSlowReads(group: G, { reads, prefixes }: Footprint): void {
    for (const name of [...reads, ...prefixes]) this.#declare(this.#readers, name, group);
  }

  /** The group replaces another group that has declared the same name. */
  declareLostReads(group: G, { reads, prefixes, numbers }: Footprint): void {
    for (const key of [...reads, ...numbers]) this.#take(this.#losers, key, group);
    for (const prefix of prefixes) {
      this.#take(this.#listers, prefix, group);
      this.#prefixLengths.add(prefix.length);
    }
  }

  /** Declares the keys that a call writes after it has read or listed them. False for none. */
  declareLostChanges(group: G, { reads, prefixes, puts, additions }: Footprint): boolean {
    const keys = [...puts, ...additions].filter(
      (key) => reads.includes(key) || prefixes.some((prefix) => key.startsWith(prefix)),
    );
    for (const key of keys) this.#take(this.#changers, key, group);
    return keys.length > 0;
  }

  /** Makes the readers of these names wait for `group`, if their present writer `mayYield`. */
  redirect(names: Iterable<string>, group: G, mayYield: (holder: G) => boolean): void {
    for (const name of names) {
      const holder = this.#writers.get(name);
      if (holder === undefined || mayYield(holder)) this.#take(this.#writers, name, group);
    }
  }

  release(group: G): void {
    for (const [intents, name] of this.groups.get(group) ?? []) if (intents.get(name) === group) intents.delete(name);
    this.groups.delete(group);
    if (this.#listers.size === 0) this.#prefixLengths.clear();
  }

  /** Whether other calls would wait for a group, because of a name that passes `test`. */
  blocks(group: G, test: (name: string) => boolean): boolean {
    return this.groups.get(group)?.some(([intents, name]) => intents !== this.#adders && test(name)) === true;
  }

  /** Finds the groups that write what a call reads, and the slow ones that read its writes. */
  findBlockers(footprint: Footprint, readsNumbers: boolean, found: Found<G>): void {
    const { reads, prefixes, numbers, puts, additions } = footprint;
    find(this.#writers, reads, found);
    find(this.#writers, prefixes, found);
    if (readsNumbers) find(this.#writers, numbers, found);
    if (this.#readers.size > 0) find(this.#readers, [...puts, ...additions, ...changedPrefixes(footprint)], found);
  }

  /** Returns the groups that have lost, and have read or listed a key that a call writes. */
  losersOf({ puts, additions }: Footprint): G[] {
    if (this.#losers.size + this.#listers.size === 0) return [];
    const groups = new Set<G | undefined>();
    for (const key of [...puts, ...additions]) {
      groups.add(this.#losers.get(key));
      for (const length of this.#prefixLengths) groups.add(this.#listers.get(key.slice(0, length)));
    }
    return [...groups].filter((group) => group !== undefined);
  }

  /** Returns the groups that have lost, and both read and write a key to which a call adds. */
  changersOf({ additions }: Footprint): G[] {
    return this.#changers.size === 0 ? [] : additions.flatMap((key) => this.#changers.get(key) ?? []);
  }

  /** Returns a group that adds to one of the numbers of a call. */
  adderOf({ numbers }: Footprint): G | undefined {
    return numbers.map((key) => this.#adders.get(key)).find((group) => group !== undefined);
  }

  #declare(intents: Map<string, G>, name: string, group: G): void {
    if (!intents.has(name)) this.#take(intents, name, group);
  }

  #take(intents: Map<string, G>, name: string, group: G): void {
    if (intents.get(name) === group) return;
    intents.set(name, group);
    this.groups.getOrInsert(group, []).push([intents, name]);
  }
}

function find<G>(intents: ReadonlyMap<string, G>, names: readonly string[], found: Found<G>): void {
  for (const name of names) {
    const group = intents.get(name);
    if (group !== undefined) found(group, name);
  }
}

/** Returns the prefixes that a call lists, and into which it also writes. */
function changedPrefixes({ prefixes, puts, additions }: Footprint): string[] {
  return prefixes.filter((prefix) => [...puts, ...additions].some((key) => key.startsWith(prefix)));
}
