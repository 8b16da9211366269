/** Copies the keys of all services and topics to the cells of their shards. */
import { KIT_PREFIX } from '../../base/kit-prefix.ts';
import { bytes, get, json, type Client, type Entry } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { cellOfKey, cellOfShard } from '../cells/cell-place.ts';
import { inParallel } from '../in-parallel.ts';
import { endOf, ServiceKeys, TopicKeys } from '../keys.ts';
import { listTopicNames, servicesOfTopic } from '../names/known-names.ts';
import type { StoredEvent } from '../types.ts';
import { isRangeOfResults, messagesOf, placementOf, type Placement } from './key-layout.ts';
import { compareGroups, entriesOf, grouped, merged, PAGE, writeGuarded } from './key-sync.ts';
import type { KeyGroup, KeySync, StoredEntry, TargetCell } from './key-sync.ts';
import { putJson } from './move-record.ts';

/** Entries of a list that looks for ranges. Most of a page is skipped if it meets a large range. */
const SURVEY_PAGE = 16;
/** Ranges that are copied at the same time. Each has a page of every cell in memory. */
const RANGES_AT_ONCE = 4;
/** Entries of these pages together, for one range. */
const RANGE_ENTRIES = 3000;
/** Events of an outbox that are read at a time. Each has up to 64 KiB. */
const EVENTS_AT_ONCE = 64;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export interface KitCopy {
  readonly from: readonly Client[];
  readonly to: readonly Client[];
  readonly sync: KeySync;
  /** Position after which the relays of the new set begin, by service. Null while services run. */
  readonly published: ReadonlyMap<string, number> | null;
  readonly onProgress: (done: number, total: number) => void;
}

/** Keys of a cluster: the ranges of its shards, its outboxes, and all other keys with values. */
interface Survey {
  /** See `Placement`. */
  readonly ranges: ReadonlySet<string>;
  /** Prefixes of the events that services without a database have not published. */
  readonly outboxes: ReadonlySet<string>;
  readonly others: readonly (readonly [Entry<Uint8Array>, Placement])[];
}

/** Resolves with the number of keys that the new set has from the old set. */
export async function copyKit(copy: KitCopy): Promise<number> {
  const { from, to, sync, onProgress } = copy;
  const [sources, targets] = await Promise.all([Promise.all(from.map(survey)), Promise.all(to.map(survey))]);
  const ranges = [...new Set([...sources, ...targets].flatMap((each) => [...each.ranges]))];
  const queue = ranges.values();
  let count = 0;
  let done = 0;
  const work = async (): Promise<void> => {
    for (const range of queue) {
      const keys = await copyRange(copy, range);
      count += keys;
      onProgress(++done, ranges.length);
    }
  };
  // No write may follow the error that ends the command.
  const results = await Promise.allSettled(Array.from({ length: RANGES_AT_ONCE }, work));
  for (const result of results) if (result.status === 'rejected') throw result.reason;
  // While the services run, their relays empty the outboxes.
  const outboxes = copy.published === null ? [] : [...sources, ...targets].flatMap((each) => [...each.outboxes]);
  for (const prefix of new Set(outboxes)) count += await sync.replace(prefix, eventsOf(copy, prefix));
  const wanted = [...singleKeys(copy, sources), ...(await written(copy))].toSorted(compareGroups);
  const present = targets.map(({ others }, cell) => grouped(withoutOwn(others), { cell }));
  return count + (await sync.run(wanted, merged(present)));
}

/** The last valid value of a setting names the revision of the invalid value that it stands for. */
export async function copyFallbacks(source: Client, target: TargetCell, services: readonly string[]): Promise<void> {
  for (const service of services) {
    const prefix = new ServiceKeys(service).fallbacks;
    for await (const { key, value } of source.with(json<{ readonly revision: number }>()).entries({ prefix })) {
      const [owner, name] = key.slice(prefix.length).split('/').map(decodeURIComponent);
      const setting = new ServiceKeys(owner!).setting(name!);
      const isCurrent = (await source.get(setting))?.modRevision === value.revision;
      const revision = isCurrent ? ((await target.client.get(setting))?.modRevision ?? 0) : 0;
      await writeGuarded(target, [putJson(key, { ...value, revision })]);
    }
  }
}

async function copyRange({ from, to, sync, published }: KitCopy, range: string): Promise<number> {
  const limit = Math.min(PAGE, Math.ceil(RANGE_ENTRIES / (from.length + to.length)));
  const groupsOf = (client: Client, cell: number): AsyncGenerator<KeyGroup> =>
    grouped(entriesOf(client, range, endOf(range), limit), { cell, source: client }, messagesOf);
  const shardOf = (key: string): number => (placementOf(key) as Extract<Placement, { kind: 'range' }>).shard;
  // Number of keys that each old cell and then each new cell must have.
  const counts = [...from, ...to].map(() => 0);
  let hasLeases = false;
  const wanted = async function* (source: Client, index: number): AsyncGenerator<KeyGroup> {
    for await (const { name, entries } of groupsOf(source, index)) {
      hasLeases ||= entries.some(({ lease }) => lease !== null);
      counts[index]! += entries.length;
      const shard = shardOf(name);
      // A start on cells leaves copies in the cell that was the single cluster.
      if (cellOfShard(shard, from.length) !== index) continue;
      const cell = cellOfShard(shard, to.length);
      counts[from.length + cell]! += entries.length;
      yield { name, cell, entries, source };
    }
  };
  const byAge = isRangeOfResults(range) ? shardOf : undefined;
  const total = await sync.run(merged(from.map(wanted)), merged(to.map(groupsOf)), byAge);
  // Each value was compared, or its write was confirmed. Keys with a lease may end at any time.
  if (published === null || hasLeases) return total;
  await Promise.all([...from, ...to].map((client, at) => checkCount(client, range, counts[at]!)));
  return total;
}

/**
 * Yields the events of an outbox in the order of their commits. Like a relay, it has the keys of
 * one cell in memory, and few of the events. The events of a key are in one old cell.
 */
async function* eventsOf({ from, to }: KitCopy, prefix: string): AsyncGenerator<KeyGroup> {
  for (const client of from) {
    const listed: { readonly key: string; readonly createRevision: number }[] = [];
    for (let start = prefix, hasMore = true; hasMore; start = `${listed.at(-1)?.key}\0`) {
      const { entries, nextCursor } = await client.keys({ start, end: endOf(prefix), limit: PAGE });
      listed.push(...entries.map(({ key, createRevision }) => ({ key, createRevision })));
      hasMore = nextCursor !== null;
    }
    listed.sort((one, other) => one.createRevision - other.createRevision);
    for (let at = 0; at < listed.length; at += EVENTS_AT_ONCE) {
      const then = listed.slice(at, at + EVENTS_AT_ONCE).map(({ key }) => get(key));
      for (const { entry } of (await client.with(bytes).txn({ then })).responses) {
        if (entry === null) continue;
        const { event } = JSON.parse(decoder.decode(entry.value)) as { readonly event: StoredEvent };
        yield { name: entry.key, cell: cellOfKey(event.key, to.length), entries: [entry], source: client };
      }
    }
    await checkCount(client, prefix, listed.length);
  }
}

async function checkCount(client: Client, prefix: string, expected: number): Promise<void> {
  const count = await client.count({ prefix });
  if (count === expected) return;
  const message =
    `the keys that begin with ${prefix} have changed during the copy: a cell has ${count}, not ${expected}. ` +
    'Stop the program that writes them, and repeat the command';
  throw new KvorumError('ERR_CONFIG', message, { details: { key: prefix } });
}

/** Reads one page of each range and outbox. Rejects for an unknown key. */
export async function survey(client: Client): Promise<Survey> {
  const ranges = new Set<string>();
  const outboxes = new Set<string>();
  const others: (readonly [Entry<Uint8Array>, Placement])[] = [];
  for (let start = KIT_PREFIX, limit = SURVEY_PAGE; ;) {
    const { entries, nextCursor } = await client.with(bytes).list({ start, end: endOf(KIT_PREFIX), limit });
    for (const entry of entries) {
      const placement = placementOf(entry.key);
      if (placement.kind === 'range') ranges.add(placement.range);
      else if (placement.kind === 'outbox') outboxes.add(placement.range);
      else others.push([entry, placement]);
      start = 'range' in placement ? endOf(placement.range) : `${entry.key}\0`;
    }
    if (nextCursor === null) return { ranges, outboxes, others };
    limit = start.endsWith('\0') ? 16 * SURVEY_PAGE : SURVEY_PAGE;
  }
}

/** Returns the keys outside of the ranges, in their new cells. */
function singleKeys({ from, to }: KitCopy, sources: readonly Survey[]): KeyGroup[] {
  const single = new Map<string, KeyGroup>();
  const shared = new Map<string, StoredEntry[]>();
  for (const [index, { others }] of sources.entries()) {
    for (const [entry, placement] of others) {
      const { key } = entry;
      if (placement.kind === 'one' && (placement.isAnywhere === true || placement.cellIn(from.length) === index)) {
        single.set(key, { name: key, cell: placement.cellIn(to.length), entries: [entry], source: from[index] });
      } else if (placement.kind === 'all') {
        shared.getOrInsert(key, []).push(entry);
      }
    }
  }
  const mergedGroups = [...shared].flatMap(([key, entries]) => {
    const { merge } = placementOf(key) as Extract<Placement, { kind: 'all' }>;
    const values = entries.map(({ value }) => decoder.decode(value));
    return to.map((_, cell) => groupOf(key, cell, merge(values, key), entries[0]!.contentType));
  });
  return [...single.values(), ...mergedGroups];
}

/** Returns the keys that describe the new set. */
async function written({ from, to, published }: KitCopy): Promise<KeyGroup[]> {
  const isCells = to.length > 1;
  const groups: KeyGroup[] = [];
  const add = (key: string, valueIn: (cell: number) => string): void => {
    groups.push(...to.map((_, cell) => groupOf(key, cell, valueIn(cell), json().contentType)));
  };
  for (const [service, position] of published ?? []) {
    const keys = new ServiceKeys(service, isCells);
    if (position > 0) add(keys.published, () => String(position));
    if (isCells) add(keys.startedWith, (cell) => JSON.stringify(['service', `cell ${cell}`]));
  }
  if (!isCells) return groups;
  const topics = new Set((await Promise.all(from.map(listTopicNames))).flat());
  await inParallel([...topics], async (topic) => {
    const services = await Promise.all(from.map((client) => servicesOfTopic(client, topic)));
    if (services.some(({ publisher }) => publisher !== null)) add(new TopicKeys(topic).onCells, () => '');
  });
  return groups;
}

function groupOf(key: string, cell: number, text: string, contentType: string): KeyGroup {
  const entry = { key, value: encoder.encode(text), contentType, lease: null, createRevision: 0 };
  return { name: key, cell, entries: [entry] };
}

function withoutOwn(others: Survey['others']): StoredEntry[] {
  return others.flatMap(([entry, { kind }]) => (kind === 'own' ? [] : [entry]));
}
