/**
 * Moves a service that has used one cluster to its cells, at a start, if that cluster is drained.
 * Each step can be repeated, and several instances may take it at once. The old shard space is
 * deleted last, so an interrupted move continues at the next start.
 *
 * Only this move can make the old cluster a cell. New kinds of keys need no code here: they are for
 * the move to a new set, in move/.
 */
import { json, text, type Client } from '../../client/index.ts';
import { readCellRecord } from '../../client/cells/cell-tools.ts';
import { KvorumError } from '../../errors.ts';
import { ServiceKeys } from '../keys.ts';
import { unlessForbidden } from '../names/known-names.ts';
import type { KitContext } from '../types.ts';
import { copyToCells, deleteOtherShards } from './cluster-copy.ts';
import { checkDatabaseLayout, countUnpublished, hasClusterRows, moveDatabase } from '../cells/database-layout.ts';
import { counted, notDrained, topicsOfService, workLeft, workOfService } from './drain-check.ts';
import { closeSpace, type MovedMark } from '../cells/moved-mark.ts';
import { isOnCluster } from '../cells/service-space.ts';
import { markOnCells, serviceOnCells, type ServiceTopics } from '../cells/topic-layout.ts';

export interface StartMove {
  readonly contexts: readonly KitContext[];
  readonly topics: ServiceTopics;
  /** Client of `previousCluster`. Empty if that cluster is lost, null without the option. */
  readonly previous: readonly Client[] | null;
  /** The service has started on these cells before. */
  readonly isMoved: boolean;
}

interface Cluster {
  /** For messages. */
  readonly name: string;
  readonly client: Client;
  /** Null for a cluster that is none of the cells. */
  readonly context: KitContext | null;
}

/** Cluster that the service has used alone. */
interface OldCluster extends Cluster {
  readonly topics: ServiceTopics;
  /** Position up to which the cluster has the outbox. */
  readonly published: number;
}

/** Rejects with ERR_CONFIG, which names the steps, if work is left in a single cluster. */
export async function moveAtStart(move: StartMove): Promise<void> {
  const { contexts, topics } = move;
  const home = contexts[0]!;
  const old = await checkOldClusters(move).catch((error: unknown) => {
    if (!KvorumError.is(error, 'ERR_CONFIG')) throw error;
    // Another instance may have moved the service between two reads.
    return checkOldClusters(move);
  });
  for (const cluster of old) await shutOutProducers(cluster, home);
  for (const { client, context, topics: known } of old) {
    const targets = contexts.filter((each) => each !== context);
    await copyToCells(client, targets, known.published);
  }
  await moveDatabase(home, publishedOf(old));
  // Before the first start in a cell: a topic that lacks the mark seems to belong to one cluster.
  for (const topic of old.flatMap((cluster) => cluster.topics.published)) {
    await Promise.all(contexts.map(({ client }) => markOnCells(client, topic)));
  }
  for (const { client, context, topics: known } of old) {
    await (context === null ? closePrevious(client, home) : leaveCluster(context, known));
  }
  for (const topic of topics.published) {
    const errors = await Promise.all(contexts.map((context) => context.checkTopic!(topic)));
    for (const error of errors) if (error !== null) throw error;
  }
}

/** Returns the clusters that the service moves from. Writes nothing. */
async function checkOldClusters(move: StartMove): Promise<OldCluster[]> {
  const { contexts, topics, previous, isMoved } = move;
  const home = contexts[0]!;
  const { database, service } = home;
  const isDatabaseMoved = await checkDatabaseLayout(home);
  const clusters: Cluster[] = [
    ...contexts.map((context, index) => ({ name: `cell ${index}`, client: context.client, context })),
    ...(isMoved && isDatabaseMoved ? [] : await outsideOfCells(home, previous ?? [])),
  ];
  const old: OldCluster[] = [];
  for (const cluster of clusters) {
    const { client, name } = cluster;
    const work = await explainRefusal(service, workLeft(client, service, [...topics.published, ...topics.subscribed]));
    if (work.length > 0) throw notDrained(service, name, work);
    if (!(await isOnCluster(client, service))) continue;
    const published = Number((await client.with(text).get(new ServiceKeys(service).published))?.value ?? 0);
    old.push({ ...cluster, topics: await topicsOfService(client, service), published });
  }
  if (isDatabaseMoved || previous?.length === 0) return old;
  const [first] = old;
  if (first === undefined) {
    if (await hasClusterRows(database!, service)) throw unknownCluster(service, previous !== null);
    return old;
  }
  const rows = await countUnpublished(database!, service, publishedOf(old));
  // If a service of its topics has left the old cluster, the cells publish the rows.
  if (rows === 0 || (await hasMovedNeighbour(first, home))) return old;
  throw notDrained(service, first.name, [`the table kit_outbox has ${counted(rows, 'unpublished row')} of ${service}`]);
}

/** Without an old cluster, all rows with a position count as published. */
function publishedOf(old: readonly OldCluster[]): number {
  return old.length === 0 ? Number.MAX_SAFE_INTEGER : Math.max(...old.map(({ published }) => published));
}

/** Returns the previous cluster, unless it is one of the cells. */
async function outsideOfCells(home: KitContext, [client]: readonly Client[]): Promise<Cluster[]> {
  if (client === undefined) return [];
  const [own, other] = await Promise.all([readCellRecord(home.client), readCellRecord(client)]);
  return other !== null && other.set === own?.set ? [] : [{ name: 'previousCluster', client, context: null }];
}

async function hasMovedNeighbour({ client: old, context, topics }: OldCluster, home: KitContext): Promise<boolean> {
  // A move leaves no trace in the topics of a cluster that is none of the cells.
  const client = context === null ? home.client : old;
  for (const topic of [...topics.published, ...topics.subscribed]) {
    if ((await serviceOnCells(client, topic)) !== null) return true;
  }
  return false;
}

/**
 * A producer has no lease, so no check sees it. Its work would never reach the cells: the mark
 * refuses further work, and a second check finds the work that has come since the first check.
 */
async function shutOutProducers({ client, name }: Cluster, { cell, keys, service }: KitContext): Promise<void> {
  await client.with(json<MovedMark>()).put(keys.movedToCells, { to: `${cell!.count} cells` });
  const work = await workOfService(client, service);
  // Another instance may have moved the service, and may work in this cell already.
  if (work.length === 0 || !(await isOnCluster(client, service))) return;
  await client.delete(keys.movedToCells);
  throw notDrained(service, name, work);
}

/** Keeps instances from returning to the previous cluster. */
async function closePrevious(client: Client, { cell, keys, service }: KitContext): Promise<void> {
  await client.with(json<MovedMark>()).put(keys.moved, { to: `${cell!.count} cells` });
  // Without the permission to delete spaces, the mark alone keeps the service out.
  if ((await unlessForbidden(closeSpace(client, service, 1))) !== false) return;
  await client.delete(keys.moved);
  throw notDrained(service, 'previousCluster', [`an instance of ${service} has just started there`]);
}

/** Makes room for the smaller shard space in a cell that was the only cluster of the service. */
async function leaveCluster(context: KitContext, topics: ServiceTopics): Promise<void> {
  const { cell, client, service } = context;
  await deleteOtherShards(context, topics);
  try {
    if (await isOnCluster(client, service)) await client.shards(service).delete();
  } catch (error) {
    if (KvorumError.is(error, 'ERR_FORBIDDEN')) {
      const message =
        `${service} has moved to cells, but may not delete its old shard space: run \`kvorum shards delete ${service}\` ` +
        `with the endpoints of cell ${cell!.index}, and start the service again`;
      throw new KvorumError('ERR_FORBIDDEN', message, { cause: error });
    }
    if (!KvorumError.is(error, 'ERR_SHARDS_IN_USE')) throw error;
    // Otherwise another instance has joined the new space.
    if (await isOnCluster(client, service)) {
      throw notDrained(service, `cell ${cell!.index}`, [`an instance of ${service} has just started there`]);
    }
  }
}

/** A check that is not allowed must not pass. */
async function explainRefusal<T>(service: string, check: Promise<T>): Promise<T> {
  try {
    return await check;
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_FORBIDDEN')) throw error;
    const message =
      `${service} or a service of its topics has used a single cluster, and the move to cells cannot be checked: ` +
      `${error.message}. Until these services have moved, let ${service} read \`kit/\` and their shard spaces`;
    throw new KvorumError('ERR_FORBIDDEN', message, { cause: error });
  }
}

function unknownCluster(service: string, hasOption: boolean): KvorumError {
  const message =
    `${service} cannot start on cells: its database was used with a single cluster that is ` +
    `${hasOption ? 'neither previousCluster nor one' : 'none'} of the cells, and may have unfinished runs and events. ` +
    'Drain that cluster: send the service no new requests, wait until `kvorum kit runs` and `kvorum kit subscribers` ' +
    'show nothing, and stop its instances. Then pass its endpoints in the option previousCluster, or null if it is lost';
  return new KvorumError('ERR_CONFIG', message, { details: { option: 'previousCluster' } });
}
