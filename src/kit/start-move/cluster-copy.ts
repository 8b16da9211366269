/**
 * Copies what a drained service has in its single cluster to the cells: settings, results of runs,
 * times of schedules, and its topics. No key of a cell is overwritten.
 */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { bytes, delPrefix, del, json, missing, put } from '../../client/index.ts';
import type { Client, Entry, Operation } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { inParallel } from '../in-parallel.ts';
import { endOf, ServiceKeys, TopicKeys } from '../keys.ts';
import type { StoredPosition } from '../topic/subscriber/stored-progress.ts';
import { servicesOfTopic } from '../names/known-names.ts';
import { readTopic, registrationOf } from '../topic/topic-list.ts';
import type { KitContext } from '../types.ts';
import { cellOfKey, hasShard, shardsOf } from '../cells/cell-place.ts';
import type { ServiceTopics } from '../cells/topic-layout.ts';

/** Entries that are in memory at a time. */
const PAGE = 1000;
/** Time for which a copied result stays. */
const RESULT_TTL = '1d';

/** `targets`: all cells except `source`. `topics`: those that the service publishes. */
export async function copyToCells(
  source: Client,
  targets: readonly KitContext[],
  topics: readonly string[],
): Promise<void> {
  const { service, cell } = targets[0]!;
  const keys = new ServiceKeys(service);
  const inCell = (index: number): KitContext | undefined => targets.find((target) => target.cell!.index === index);
  const byShard = (rest: string): KitContext | undefined =>
    targets.find((target) => hasShard(target.cell, Number.parseInt(rest, 10)));
  const byLastPart = (rest: string): KitContext | undefined =>
    inCell(cellOfKey(decodeURIComponent(rest.split('/').at(-1)!), cell!.count));
  // A proposal for a setting is below the key of the setting.
  await copyKeys(source, keys.settings, (rest) => (rest.includes('/') ? undefined : inCell(0)));
  await copyKeys(source, keys.deferredRows, () => (targets.length === cell!.count ? inCell(0) : undefined));
  await copyKeys(source, keys.schedules, byLastPart);
  for (const prefix of [keys.allResults, keys.allWholeInputs]) await copyKeys(source, prefix, byShard, RESULT_TTL);
  await copyKeys(source, keys.runIndex, byLastPart, RESULT_TTL);
  await copyKeys(source, keys.allKeptIds, byShard);
  for (const topic of topics) {
    for (const target of targets) await copyTopic(source, target, topic);
    const isKept = registrationOf(await readTopic(source, topic))?.retention === 'latest';
    if (isKept) await copyKeys(source, new TopicKeys(topic).allEvents, byShard);
  }
}

/**
 * Deletes the events and positions that belong to other cells now, in the cell that was the single
 * cluster. All of these events are processed, and kept ones are copied.
 */
export async function deleteOtherShards({ cell, client, service }: KitContext, topics: ServiceTopics): Promise<void> {
  const others = shardsOf(undefined).filter((shard) => !hasShard(cell, shard));
  const deletions: Operation[] = [
    ...topics.published.flatMap((topic) => others.map((shard) => delPrefix(new TopicKeys(topic).events(shard)))),
    ...topics.subscribed.flatMap((topic) => others.map((shard) => del(new TopicKeys(topic).position(service, shard)))),
  ];
  for (let i = 0; i < deletions.length; i += MAX_TXN_OPERATIONS) {
    await client.txn({ then: deletions.slice(i, i + MAX_TXN_OPERATIONS) });
  }
}

/**
 * Registers a topic in a cell, with its subscribers. So their events wait there until they start,
 * and new events get higher positions than those in their databases.
 */
async function copyTopic(source: Client, { cell, client, service }: KitContext, topic: string): Promise<void> {
  const keys = new TopicKeys(topic);
  for (const key of [keys.schema, keys.publisher, keys.last, new ServiceKeys(service).topic(topic)]) {
    const entry = await source.with(bytes).get(key);
    if (entry !== null) await putIfAbsent(client, entry);
  }
  const { last } = await readTopic(source, topic);
  const position: StoredPosition = { position: last?.value.position ?? 0, starts: 0 };
  for (const subscriber of (await servicesOfTopic(source, topic)).subscribers) {
    const names = shardsOf(cell).map((shard) => keys.position(subscriber, shard));
    await client.with(json()).txn({
      if: names.map((name) => missing(name)),
      then: names.map((name) => put<unknown>(name, position)),
    });
  }
}

/** `targetOf` gets a key without the prefix. It returns undefined for a key that is not copied. */
async function copyKeys(
  source: Client,
  prefix: string,
  targetOf: (rest: string) => KitContext | undefined,
  ttl?: typeof RESULT_TTL,
): Promise<void> {
  const end = endOf(prefix);
  for (let start = prefix; ;) {
    // Without a cursor, which fails if its revision is compacted meanwhile.
    const { entries, nextCursor } = await source.with(bytes).list({ start, end, limit: PAGE });
    // A full store deletes results in the order of their revisions.
    const oldestFirst = entries.toSorted((one, other) => one.modRevision - other.modRevision);
    await inParallel(oldestFirst, async (entry) => {
      const target = targetOf(entry.key.slice(prefix.length));
      if (target !== undefined) await putIfAbsent(target.client, entry, ttl);
    });
    if (nextCursor === null) return;
    start = `${entries.at(-1)!.key}\0`;
  }
}

async function putIfAbsent(client: Client, entry: Entry<Uint8Array>, ttl?: typeof RESULT_TTL): Promise<void> {
  const { key, value, contentType } = entry;
  try {
    await client.with(bytes).put(key, value, { condition: 'absent', ttl, contentType: contentType ?? undefined });
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
  }
}
