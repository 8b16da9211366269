/**
 * KeySync makes keys of the new set equal to a sorted stream of wanted keys. It writes only the
 * differences, so the first copy, the copy of changes and the repetition after a crash are one
 * operation. Its memory is a few pages.
 */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { bytes, del, delPrefix, put, type Client, type Entry, type Guard, type Operation } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';

/** Most entries of a list. */
export const PAGE = 1000;
/** Size of a transaction, unless a single value is larger. */
const MAX_BYTES = 512 * 1024;
/** Size of the keys that are sorted by age together. Twice as much keeps their last shard whole. */
const SORTED_BYTES = 1024 * 1024;
/** Memory of an entry beside its value. */
const ENTRY_BYTES = 500;
/** Longest TTL of a put. The client adds an eighth, and a lease lasts 24 h at most. */
const MAX_TTL_MS = (24 * 3_600_000 * 8) / 9;
/** Time by which a copy outlasts its key, so that its lease exists when its batch is written. */
const LEASE_MARGIN_MS = 60_000;
/** Prefix of the keys that bring a lease, and are deleted at once. */
const LEASE_KEYS = 'kit/move-lease/';
/** Leases that a cell remembers. */
const MAX_LEASES = 10_000;

export type StoredEntry = Pick<Entry<Uint8Array>, 'key' | 'value' | 'contentType' | 'lease' | 'createRevision'>;

/** One key, or several keys whose order of creation matters. */
export interface KeyGroup {
  /** The key, or the common prefix. */
  readonly name: string;
  /** Index of the new cell. */
  readonly cell: number;
  readonly entries: readonly StoredEntry[];
  /** Cluster that has the leases of the entries. */
  readonly source?: Client | undefined;
}

type Groups = AsyncIterable<KeyGroup> | Iterable<KeyGroup>;

/** Cell of the new set. A write succeeds only while `guard` holds. */
export interface TargetCell {
  readonly client: Client;
  readonly guard: Guard<never>;
}

export class KeySync {
  readonly #cells: readonly TargetCell[];
  /** For each old cluster: new lease by new cell and old lease. */
  readonly #leases = new Map<Client, Map<string, Promise<string | null>>>();
  #nextHolder = 0;
  /** Number of keys that were put or deleted. */
  written = 0;
  /** Number of groups that have differed, except those that may have ended with their lease. */
  changedLasting = 0;

  constructor(cells: readonly TargetCell[]) {
    this.#cells = cells;
  }

  /**
   * Both streams are sorted by `compareGroups`. Resolves with the number of wanted keys. With
   * `shardOf`, the revisions of the keys of each shard keep their order: see `#putByAge`.
   */
  async run(wanted: Groups, present: AsyncIterable<KeyGroup>, shardOf?: (key: string) => number): Promise<number> {
    const batches = this.#cells.map((cell) => new Batch(cell));
    const unsorted: KeyGroup[] = [];
    let unsortedBytes = 0;
    const remove = async ({ cell, entries }: KeyGroup): Promise<void> => {
      if (entries[0]!.lease === null) this.changedLasting++;
      for (const { key } of entries) await batches[cell]!.add(del(key), 0);
    };
    const found = present[Symbol.asyncIterator]();
    let next = await found.next();
    let count = 0;
    for await (const group of wanted) {
      count += group.entries.length;
      for (; next.done !== true && compareGroups(next.value, group) < 0; next = await found.next()) {
        await remove(next.value);
      }
      const copy = next.done !== true && compareGroups(next.value, group) === 0 ? next.value : null;
      if (copy !== null) next = await found.next();
      if (copy !== null && areEqual(copy.entries, group.entries)) continue;
      this.changedLasting++;
      const batch = batches[group.cell]!;
      // A put keeps the place of an existing key in the order of creation.
      if (copy !== null && copy.entries[0]!.key !== copy.name) {
        await remove(copy);
        await batch.flush();
      }
      if (shardOf === undefined) {
        await this.#put(group, batch);
        continue;
      }
      const isSameShard = unsorted.length > 0 && shardOf(unsorted.at(-1)!.name) === shardOf(group.name);
      if (unsortedBytes >= (isSameShard ? 2 : 1) * SORTED_BYTES) {
        await this.#putByAge(unsorted.splice(0), batches);
        unsortedBytes = 0;
      }
      unsorted.push(group);
      unsortedBytes += group.entries[0]!.value.length + ENTRY_BYTES;
    }
    for (; next.done !== true; next = await found.next()) await remove(next.value);
    await this.#putByAge(unsorted, batches);
    await this.#finish(batches);
    return count;
  }

  /** Replaces the keys with a prefix in all cells. They are created in the order of `wanted`. */
  async replace(prefix: string, wanted: AsyncIterable<KeyGroup>): Promise<number> {
    for (const cell of this.#cells) await writeGuarded(cell, [delPrefix(prefix)]);
    const batches = this.#cells.map((cell) => new Batch(cell));
    const lastNames = batches.map(() => '');
    let count = 0;
    for await (const group of wanted) {
      const { name, cell } = group;
      if (name < lastNames[cell]!) await batches[cell]!.flush();
      lastNames[cell] = name;
      await this.#put(group, batches[cell]!);
      count++;
    }
    await this.#finish(batches);
    return count;
  }

  async #finish(batches: readonly Batch[]): Promise<void> {
    for (const batch of batches) {
      await batch.flush();
      this.written += batch.written;
    }
  }

  /**
   * Writes the older half of the keys first, then the older half of the rest, and so on. The exact
   * order would need a transaction for every second key.
   */
  async #putByAge(groups: readonly KeyGroup[], batches: readonly Batch[]): Promise<void> {
    const rest = groups.toSorted((one, other) => one.entries[0]!.createRevision - other.entries[0]!.createRevision);
    while (rest.length > 0) {
      for (const group of rest.splice(0, Math.ceil(rest.length / 2))) await this.#put(group, batches[group.cell]!);
      for (const batch of batches) await batch.flush();
    }
  }

  async #put({ cell, entries, source }: KeyGroup, batch: Batch): Promise<void> {
    for (const [i, entry] of entries.entries()) {
      const { key, value, contentType } = entry;
      // Keys of one transaction count in the order of their names.
      if (i > 0 && key < entries[i - 1]!.key) await batch.flush();
      const lease = entry.lease === null ? undefined : await this.#leaseFor(entry, source!, cell);
      if (lease !== null) await batch.add(put(key, value, { contentType, lease }), value.length);
    }
  }

  /** Returns a lease of a new cell that ends with that of the entry. Null if that has ended. */
  #leaseFor(entry: StoredEntry, source: Client, cell: number): Promise<string | null> {
    const leases = this.#leases.getOrInsert(source, new Map());
    if (leases.size >= MAX_LEASES) leases.clear();
    const name = `${cell} ${entry.lease}`;
    return leases.getOrInsertComputed(name, () => this.#grant(entry, source, cell));
  }

  async #grant({ key, lease }: StoredEntry, source: Client, cell: number): Promise<string | null> {
    const info = await source.leaseInfo(lease!).catch((error: unknown) => {
      if (KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) return null;
      throw error;
    });
    if (info === null) return null;
    if (info.remainingMs > 24 * 3_600_000) {
      const message = `cannot move the key ${JSON.stringify(key)}: its lease lasts for more than 24 h`;
      throw new KvorumError('ERR_CONFIG', message, { details: { key } });
    }
    // Only a put gives a lease that outlasts its client. Puts with the same TTL share one.
    const { client } = this.#cells[cell]!;
    const ttl = Math.min(MAX_TTL_MS, (Math.ceil(info.remainingMs / LEASE_MARGIN_MS) + 1) * LEASE_MARGIN_MS);
    const holder = `${LEASE_KEYS}${this.#nextHolder++}`;
    await client.put(holder, '', { ttl });
    return (await client.delete(holder, { prev: true })).prev!.lease;
  }
}

/** Writes of one cell that share a transaction. */
class Batch {
  readonly #cell: TargetCell;
  #operations: Operation<Uint8Array>[] = [];
  #bytes = 0;
  written = 0;

  constructor(cell: TargetCell) {
    this.#cell = cell;
  }

  async add(operation: Operation<Uint8Array>, size: number): Promise<void> {
    if (this.#operations.length === MAX_TXN_OPERATIONS || this.#bytes + size > MAX_BYTES) await this.flush();
    this.#operations.push(operation);
    this.#bytes += size;
  }

  async flush(): Promise<void> {
    const operations = this.#operations;
    if (operations.length === 0) return;
    this.#operations = [];
    this.#bytes = 0;
    await writeGuarded(this.#cell, operations);
    this.written += operations.length;
  }
}

/** Rejects with ERR_CAS_FAILED if another command has taken the move over. */
export async function writeGuarded(
  { client, guard }: TargetCell,
  then: readonly Operation<Uint8Array>[],
): Promise<number> {
  const { succeeded, revision } = await client.with(bytes).txn({ if: [guard], then });
  if (succeeded) return revision;
  throw new KvorumError('ERR_CAS_FAILED', 'another `kvorum cells move` has taken this move over: let only one run');
}

/**
 * Yields the entries of a range. Its pages are not of one revision, which a cluster may compact
 * during a long copy.
 */
export async function* entriesOf(
  client: Client,
  start: string,
  end?: string,
  limit = PAGE,
): AsyncGenerator<Entry<Uint8Array>> {
  for (let from = start; ;) {
    const { entries, nextCursor } = await client.with(bytes).list({ start: from, end, limit });
    for (const entry of entries) {
      if (entry.key === '') throw new KvorumError('ERR_CONFIG', 'cannot move a key that is not UTF-8: delete it first');
      yield entry;
    }
    if (nextCursor === null) return;
    from = `${entries.at(-1)!.key}\0`;
  }
}

/** Yields each entry as a group, but those with the same `prefixOf` together, the oldest first. */
export async function* grouped(
  entries: AsyncIterable<StoredEntry> | Iterable<StoredEntry>,
  origin: Pick<KeyGroup, 'cell' | 'source'>,
  prefixOf: (key: string) => string | null = () => null,
): AsyncGenerator<KeyGroup> {
  const { cell, source } = origin;
  let name: string | null = null;
  let members: StoredEntry[] = [];
  for await (const entry of entries) {
    const prefix = prefixOf(entry.key);
    if (name !== null && prefix !== name) {
      yield { name, cell, source, entries: oldestFirst(members) };
      members = [];
    }
    name = prefix;
    if (prefix === null) yield { name: entry.key, cell, source, entries: [entry] };
    else members.push(entry);
  }
  if (name !== null) yield { name, cell, source, entries: oldestFirst(members) };
}

function oldestFirst(entries: readonly StoredEntry[]): StoredEntry[] {
  return entries.toSorted((one, other) => one.createRevision - other.createRevision);
}

/** Merges sorted streams into one. */
export async function* merged(streams: readonly AsyncIterable<KeyGroup>[]): AsyncGenerator<KeyGroup> {
  const heads: { readonly rest: AsyncIterator<KeyGroup>; readonly group: KeyGroup }[] = [];
  const advance = async (rest: AsyncIterator<KeyGroup>): Promise<void> => {
    const next = await rest.next();
    if (next.done === true) return;
    const at = heads.findIndex(({ group }) => compareGroups(next.value, group) < 0);
    heads.splice(at < 0 ? heads.length : at, 0, { rest, group: next.value });
  };
  for (const stream of streams) await advance(stream[Symbol.asyncIterator]());
  for (let head = heads.shift(); head !== undefined; head = heads.shift()) {
    yield head.group;
    await advance(head.rest);
  }
}

/** Orders by name, as a cluster orders keys, and then by cell. */
export function compareGroups(one: KeyGroup, other: KeyGroup): number {
  if (one.name === other.name) return one.cell - other.cell;
  // JavaScript orders by UTF-16, which differs above U+FFFF.
  return Buffer.compare(Buffer.from(one.name), Buffer.from(other.name));
}

function areEqual(copies: readonly StoredEntry[], entries: readonly StoredEntry[]): boolean {
  return (
    copies.length === entries.length &&
    copies.every(({ key, value, contentType, lease }, i) => {
      const entry = entries[i]!;
      const isAlike = key === entry.key && contentType === entry.contentType;
      return isAlike && (lease === null) === (entry.lease === null) && Buffer.compare(value, entry.value) === 0;
    })
  );
}
