/** Copies the keys and counters of programs that choose their cell with `cells.of`. */
import { KIT_PREFIX } from '../../base/kit-prefix.ts';
import { cellOfName } from '../../client/cells/cell-hash.ts';
import type { Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { endOf } from '../keys.ts';
import { entriesOf, grouped, merged, type KeyGroup, type KeySync } from './key-sync.ts';
import type { UnguardedWrites } from './unguarded-writes.ts';

/** Prefix of the keys of Kvorum itself, such as the cell record. */
const RESERVED_PREFIX = '_kvorum/';
/** Counters that are written at the same time. */
const COUNTERS_AT_ONCE = 16;

/** Ranges of all keys that belong neither to the kit nor to Kvorum. */
export const NAMED_RANGES: readonly { readonly start: string; readonly end?: string }[] = [
  { start: '\0', end: RESERVED_PREFIX },
  { start: endOf(RESERVED_PREFIX), end: KIT_PREFIX },
  { start: endOf(KIT_PREFIX) },
];

export interface Names {
  /** Returns the argument of `cells.of` for a key or counter, or null if it stays behind. */
  nameOf(key: string, kind: 'key' | 'counter'): unknown;
  /** Returns the value of each counter of a cluster. The client has no such list. */
  countersOf(client: Client): Promise<ReadonlyMap<string, number>>;
}

export interface NamedCopy {
  readonly from: readonly Client[];
  readonly to: readonly Client[];
  readonly names: Names;
}

/**
 * Resolves with the number of keys that the new set has from the old set. Keys with a lease wait
 * for the last copy, since a program may still extend their time.
 */
export async function copyNamedKeys(copy: NamedCopy, sync: KeySync, isLast: boolean): Promise<number> {
  const wanted = async function* (source: Client, index: number): AsyncGenerator<KeyGroup> {
    for await (const entry of namedEntries(source)) {
      const cell = newCellOf(copy, entry.key, 'key', index);
      if (cell !== null && (isLast || entry.lease === null)) yield { name: entry.key, cell, source, entries: [entry] };
    }
  };
  const present = copy.to.map((client, cell) => grouped(namedEntries(client), { cell }));
  return await sync.run(merged(copy.from.map(wanted)), merged(present));
}

/** Resolves with the number of counters. `writes`: one for each new cell. */
export async function copyCounters(copy: NamedCopy, writes: readonly UnguardedWrites[]): Promise<number> {
  const { from, to, names } = copy;
  const wanted = to.map(() => new Map<string, number>());
  for (const [index, client] of from.entries()) {
    for (const [name, value] of await names.countersOf(client)) {
      const cell = newCellOf(copy, name, 'counter', index);
      if (cell !== null) wanted[cell]!.set(name, value);
    }
  }
  for (const [cell, client] of to.entries()) {
    await setCounters(client, await names.countersOf(client), wanted[cell]!, writes[cell]!);
  }
  return wanted.reduce((sum, { size }) => sum + size, 0);
}

/** Adds the differences: unlike a deletion, a late addition can be taken back. */
export async function setCounters(
  client: Client,
  present: ReadonlyMap<string, number>,
  wanted: ReadonlyMap<string, number>,
  writes: UnguardedWrites,
): Promise<void> {
  const differenceOf = (name: string): bigint => BigInt(wanted.get(name)!) - BigInt(present.get(name) ?? 0);
  const effectOn = (name: string): string =>
    `${wanted.has(name) ? `added ${differenceOf(name)} to` : 'deleted'} the counter ${JSON.stringify(name)}`;
  const set = async (name: string): Promise<void> => {
    const [counter, value] = [client.counter(name), wanted.get(name)];
    if (value === undefined) return void (await counter.delete());
    const difference = Number(differenceOf(name));
    // The difference of two safe integers may be none.
    if (!Number.isSafeInteger(difference)) await counter.add(-present.get(name)!);
    const sum = await counter.add(Number.isSafeInteger(difference) ? difference : value);
    if (sum === value) return;
    const message = `the counter ${name} is ${sum} in the new set, not ${value}: stop its writers, and repeat the command`;
    throw new KvorumError('ERR_CAS_FAILED', message);
  };
  const names = [...new Set([...present.keys(), ...wanted.keys()])];
  const changed = names.filter((name) => wanted.get(name) !== present.get(name));
  for (let at = 0; at < changed.length; at += COUNTERS_AT_ONCE) {
    const part = changed.slice(at, at + COUNTERS_AT_ONCE);
    const remedy = 'Compare the counters with those of the old set';
    await writes.run(part.map(effectOn).join(', '), () => Promise.all(part.map(set)), remedy);
  }
}

export async function countNamedKeys(clients: readonly Client[]): Promise<number> {
  const counts = await Promise.all(clients.flatMap((client) => NAMED_RANGES.map((range) => client.count(range))));
  return counts.reduce((sum, count) => sum + count, 0);
}

export async function* namedEntries(client: Client): ReturnType<typeof entriesOf> {
  for (const { start, end } of NAMED_RANGES) yield* entriesOf(client, start, end);
}

/** `index`: of the old cell that has the key. A name that leads elsewhere is a wrong name. */
function newCellOf({ from, to, names }: NamedCopy, key: string, kind: 'key' | 'counter', index: number): number | null {
  const name = names.nameOf(key, kind);
  if (name === null) return null;
  if (typeof name === 'string' && cellOfName(name, from.length) === index) return cellOfName(name, to.length);
  const problem =
    typeof name === 'string'
      ? `${JSON.stringify(name)}, which belongs to cell ${cellOfName(name, from.length)}, not to its cell ${index}`
      : `a value of the type ${typeof name}`;
  const message =
    `for the ${kind} ${JSON.stringify(key)}, the function of --names returns ${problem}. ` +
    'Return the argument of `cells.of`, or null to leave it behind';
  throw new KvorumError('ERR_CONFIG', message, { details: { key } });
}
