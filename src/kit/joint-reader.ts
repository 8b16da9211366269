/**
 * JointReader reads keys of the form PREFIX SHARD/… for many shards with one request. An instance
 * has up to 256 shards, which read at the same moments, and most of them have few keys or none.
 */
import { bytes, type Client, type Entry } from '../client/index.ts';
import { Bulkhead } from '../base/bulkhead.ts';
import type { LocalRead } from './read-floor.ts';

/** Entries that are read for all shards together. If there are more, each shard reads its own. */
const PAGE = 1000;
/** Time until a prefix with more entries is tried again. */
const RETRY_MS = 5000;
/** Shards that read their own entries at the same time. */
const MAX_SINGLE_READS = 8;

export type ShardEntries = readonly Entry<Uint8Array>[];

/** All entries of a shard at a revision. */
export interface ShardPage {
  readonly entries: ShardEntries;
  readonly revision: number;
}

interface JointPage {
  readonly byShard: ReadonlyMap<number, ShardEntries>;
  readonly revision: number;
}

interface Source {
  readonly client: Client;
  readonly environment: { now(): number };
}

export class JointReader {
  readonly #source: Source;
  readonly #prefix: string;
  readonly #options: () => LocalRead;
  readonly #singleReads = new Bulkhead('reads of shards', MAX_SINGLE_READS, Infinity);
  #running: Promise<unknown> = Promise.resolve();
  /** Begins after the running request, so it sees all that its callers must see. */
  #next: Promise<JointPage | null> | null = null;
  /** Shards that wait for the next request. */
  #asking: string[] = [];
  #largeUntil = 0;

  /** `options` is called when a request is sent. By default, the requests are linearizable. */
  constructor(source: Source, prefix: string, options = (): LocalRead => ({})) {
    this.#options = options;
    this.#source = source;
    this.#prefix = prefix;
  }

  /** Returns all entries of a shard, or null if it must read them `alone`. */
  async read(shard: number): Promise<ShardPage | null> {
    if (this.#isLarge) return null;
    this.#asking.push(String(shard));
    this.#next ??= this.#begin();
    const page = await this.#next;
    return page === null ? null : { entries: page.byShard.get(shard) ?? [], revision: page.revision };
  }

  /** Makes a request for one shard in its turn. */
  alone<T>(request: () => Promise<T>): Promise<T> {
    return this.#singleReads.run(new AbortController().signal, request);
  }

  get #isLarge(): boolean {
    return this.#source.environment.now() < this.#largeUntil;
  }

  #begin(): Promise<JointPage | null> {
    const read = this.#running.then(() => {
      const shards = this.#asking.toSorted();
      this.#asking = [];
      this.#next = null;
      return this.#isLarge ? null : this.#list(shards[0]!, shards.at(-1)!);
    });
    this.#running = read.catch(() => undefined);
    return read;
  }

  /** Reads the shards between two numbers, in the order of texts. `0` follows `/` in that order. */
  async #list(first: string, last: string): Promise<JointPage | null> {
    const { client, environment } = this.#source;
    const range = { start: this.#prefix + first, end: `${this.#prefix}${last}0`, limit: PAGE };
    const { entries, nextCursor, revision } = await client.with(bytes).list({ ...range, ...this.#options() });
    if (nextCursor !== null) {
      this.#largeUntil = environment.now() + RETRY_MS;
      return null;
    }
    const byShard = new Map<number, Entry<Uint8Array>[]>();
    for (const entry of entries) {
      const shard = Number.parseInt(entry.key.slice(this.#prefix.length), 10);
      const found = byShard.get(shard);
      if (found === undefined) byShard.set(shard, [entry]);
      else found.push(entry);
    }
    return { byShard, revision };
  }
}
