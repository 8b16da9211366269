/** Copies the keys of all services and topics to the cells of their shards. */
import { bytes, json } from '../../client/index.ts';
import type { Client, Entry } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { cellOfKey, cellOfShard } from '../cells/cell-place.ts';
import { inParallel } from '../in-parallel.ts';
import { ServiceKeys, TopicKeys } from '../keys.ts';
import { listTopicNames, servicesOfTopic } from '../names/known-names.ts';
import type { StoredEvent } from '../types.ts';
import { KIT_PREFIX, messagesOf, placementOf } from './key-layout.ts';
import type { Placement } from './key-layout.ts';
import { compareGroups, endOf, entriesOf, grouped, merged, oldestFirst, writeGuarded } from './key-sync.ts';
import type { KeyGroup, KeySync, StoredEntry, TargetCell } from './key-sync.ts';
import { putJson } from './move-record.ts';

/** Entries of a list that looks for ranges. Most of a page is skipped if it meets a large range. */
const SURVEY_PAGE = 16;
/** Ranges that are copied at the same time. Each has a page of both sets in memory. */
const RANGES_AT_ONCE = 4;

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

/** Keys of a cluster: the ranges of its shards, and all other keys with their values. */
interface Survey {
  /** Shard by prefix. */
  readonly ranges: ReadonlyMap<string, number>;
  readonly others: readonly (readonly [Entry<Uint8Array>, Placement])[];
}

/** Resolves with the number of keys that the new set has from the old set. */
export async function copyKit(copy: KitCopy): Promise<number> {
  const { from, to, sync, onProgress } = copy;
  const [sources, targets] = await Promise.all([Promise.all(from.map(survey)), Promise.all(to.map(survey))]);
  const ranges = [...new Map([...sources, ...targets].flatMap((each) => [...each.ranges]))];
  const queue = ranges.values();
  let count = 0;
  let done = 0;
  const work = async (): Promise<void> => {
    for (const [range, shard] of queue) {
      const keys = await copyRange(copy, range, shard);
      count += keys;
      onProgress(++done, ranges.length);
    }
  };
  // No write may follow the error that ends the command.
  const results = await Promise.allSettled(Array.from({ length: RANGES_AT_ONCE }, work));
  for (const result of results) if (result.status === 'rejected') throw result.reason;
  const wanted = [...placed(copy, sources), ...(await written(copy))].toSorted(compareGroups);
  const present = targets.map(({ others }, cell) => grouped(withoutOwn(others), { cell }, outboxOf));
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

async function copyRange({ from, to, sync, published }: KitCopy, range: string, shard: number): Promise<number> {
  const source = from[cellOfShard(shard, from.length)]!;
  const cell = cellOfShard(shard, to.length);
  let hasLeases = false;
  const groupsOf = async function* (client: Client): AsyncGenerator<KeyGroup> {
    for await (const group of grouped(entriesOf(client, range, endOf(range)), { cell, source }, messagesOf)) {
      hasLeases ||= group.entries.some(({ lease }) => lease !== null);
      yield group;
    }
  };
  const count = await sync.run(groupsOf(source), groupsOf(to[cell]!));
  // Each value was compared, or its write was confirmed. Keys with a lease may end at any time.
  if (published === null || hasLeases) return count;
  const counts = await Promise.all([source, to[cell]!].map((client) => client.count({ prefix: range })));
  if (counts.every((each) => each === count)) return count;
  const message =
    `the keys ${range} have changed during the copy: the old set has ${counts[0]}, and the new set ${counts[1]}. ` +
    'Stop the program that writes them, and repeat the command';
  throw new KvorumError('ERR_CONFIG', message, { details: { key: range } });
}

/** Reads one page of each range. Rejects for an unknown key. */
export async function survey(client: Client): Promise<Survey> {
  const ranges = new Map<string, number>();
  const others: (readonly [Entry<Uint8Array>, Placement])[] = [];
  for (let start = KIT_PREFIX, limit = SURVEY_PAGE; ;) {
    const { entries, nextCursor } = await client.with(bytes).list({ start, end: endOf(KIT_PREFIX), limit });
    for (const entry of entries) {
      const placement = placementOf(entry.key);
      if (placement.kind === 'range') ranges.set(placement.range, placement.shard);
      else others.push([entry, placement]);
      start = placement.kind === 'range' ? endOf(placement.range) : `${entry.key}\0`;
    }
    if (nextCursor === null) return { ranges, others };
    limit = start.endsWith('\0') ? 16 * SURVEY_PAGE : SURVEY_PAGE;
  }
}

/** Returns the keys outside of the ranges, in their new cells. */
function placed({ from, to }: KitCopy, sources: readonly Survey[]): KeyGroup[] {
  const single = new Map<string, KeyGroup>();
  const shared = new Map<string, StoredEntry[]>();
  const outboxes = new Map<string, KeyGroup & { readonly entries: StoredEntry[] }>();
  for (const [index, { others }] of sources.entries()) {
    for (const [entry, placement] of others) {
      const { key } = entry;
      if (placement.kind === 'one' && (placement.isAnywhere === true || placement.cellIn(from.length) === index)) {
        single.set(key, { name: key, cell: placement.cellIn(to.length), entries: [entry], source: from[index] });
      } else if (placement.kind === 'all') {
        shared.set(key, [...(shared.get(key) ?? []), entry]);
      } else if (placement.kind === 'outbox') {
        const { event } = JSON.parse(decoder.decode(entry.value)) as { readonly event: StoredEvent };
        const cell = cellOfKey(event.key, to.length);
        const name = `${cell} ${placement.prefix}`;
        if (!outboxes.has(name)) outboxes.set(name, { name: placement.prefix, cell, entries: [] });
        outboxes.get(name)!.entries.push(entry);
      }
    }
  }
  const mergedGroups = [...shared].flatMap(([key, entries]) => {
    const { merge } = placementOf(key) as Extract<Placement, { kind: 'all' }>;
    const values = entries.map(({ value }) => decoder.decode(value));
    return to.map((_, cell) => groupOf(key, cell, merge(values, key), entries[0]!.contentType));
  });
  // The events of a key are in one old cell, so revisions of different cells may mix.
  const waiting = Array.from(outboxes.values(), (group) => ({ ...group, entries: oldestFirst(group.entries) }));
  return [...single.values(), ...mergedGroups, ...waiting];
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
    if (isCells) add(keys.admitted, (cell) => JSON.stringify(['service', `cell ${cell}`]));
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

function outboxOf(key: string): string | null {
  const placement = placementOf(key);
  return placement.kind === 'outbox' ? placement.prefix : null;
}

function withoutOwn(others: Survey['others']): StoredEntry[] {
  return others.flatMap(([entry, { kind }]) => (kind === 'own' ? [] : [entry]));
}
