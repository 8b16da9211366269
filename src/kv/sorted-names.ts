/**
 * Ordered index of names, for pages of a list. It is built when it is first read. Until then it
 * costs nothing, and most nodes are never asked.
 */
import { bisect } from '../base/bisect.ts';

export interface SortedNamesOptions {
  /** Entries of all names, in any order. */
  readonly entries: () => Iterable<readonly [name: string, record: unknown]>;
  readonly has: (name: string) => boolean;
  readonly compare: (left: string, right: string) => number;
}

/** Removed names stay until there are this many of them and they are the larger part. */
const MIN_REMOVED = 1024;

export class SortedNames {
  readonly #options: SortedNamesOptions;
  /** Null until the first read. Removed names may still be in it. */
  #names: string[] | null = null;
  #removed = 0;

  constructor(options: SortedNamesOptions) {
    this.#options = options;
  }

  /** Called after a name was added. */
  added(name: string): void {
    const names = this.#names;
    if (names === null) return;
    const at = this.#place(names, name);
    if (names[at] === name) this.#removed--;
    else if (at === names.length) names.push(name);
    else names.splice(at, 0, name);
  }

  /** Called after a name was removed. */
  removed(): void {
    if (this.#names === null || ++this.#removed < MIN_REMOVED || this.#removed * 2 < this.#names.length) return;
    this.#names = this.#names.filter((name) => this.#options.has(name));
    this.#removed = 0;
  }

  /** Names in order, from the first one after `after`. Do not change the names meanwhile. */
  *from(after: string | null): IterableIterator<string> {
    const { has } = this.#options;
    const names = (this.#names ??= this.#build());
    let at = after === null ? 0 : this.#place(names, after);
    if (names[at] === after) at++;
    for (; at < names.length; at++) if (has(names[at]!)) yield names[at]!;
  }

  /** A loop, because 200,000 entries in an array at once take the collector twice as long. */
  #build(): string[] {
    const names: string[] = [];
    for (const [name] of this.#options.entries()) names.push(name);
    return names.sort(this.#options.compare);
  }

  /** Position of the first name that is not before `name`. */
  #place(names: readonly string[], name: string): number {
    const { compare } = this.#options;
    const last = names.at(-1);
    if (last === undefined || compare(last, name) < 0) return names.length;
    return bisect(0, names.length, (at) => compare(names[at]!, name) < 0);
  }
}
