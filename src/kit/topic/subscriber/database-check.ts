/**
 * A database that fails over may lack its last commits, and so the work of some handlers. The
 * subscribers compare their progress with the database at an interval, and repeat these events.
 * The topic keeps processed events until the database has shown their commits for some minutes.
 */
import { json } from '../../../client/index.ts';
import { invariant, KvorumError } from '../../../errors.ts';
import type { Database } from '../../database/types.ts';
import { TopicKeys } from '../../keys.ts';
import { timeOf } from '../../tx/outbox.ts';
import type { KitContext } from '../../types.ts';
import { parseEntryKey } from '../event-entry.ts';

/**
 * Checks that must find a position before the topic may delete its events: 2 minutes. Checks are
 * counted instead of time, since a database may be down for long before it fails over.
 */
export const CONFIRMATIONS = 24;

/** Progress of a shard in the database. */
export interface ShardRows {
  readonly position: number;
  /** Number of parked events. */
  readonly parked: number;
}

/** Reads the progress of all shards, and returns a function that looks it up. */
export async function readShardRows(
  database: Database,
  service: string,
): Promise<(topic: string, shard: number) => ShardRows> {
  const { rows } = await database.query<{ topic: string; shard: number; position: unknown; parked: unknown }>(
    `select topic, shard, position, (select count(*) from kit_parked as parked
    where parked.service = own.service and parked.topic = own.topic and parked.shard = own.shard) as parked
  from kit_position as own where service = $1`,
    [service],
  );
  const shards = new Map(rows.map((row) => [`${row.shard}/${row.topic}`, row]));
  return (topic, shard) => {
    const row = shards.get(`${shard}/${topic}`);
    return { position: Number(row?.position ?? 0), parked: Number(row?.parked ?? 0) };
  };
}

/** Position of a shard that has gone back. */
export interface Setback {
  readonly topic: string;
  readonly shard: number;
  /** Position in the database. */
  readonly position: number;
  /** Position that the database has had. */
  readonly committed: number;
  /** The topic was free to delete the events up to this position. */
  readonly released: number;
}

/** Counts a setback. Reports it if the topic may have deleted events that must be repeated. */
export async function reportSetback(context: KitContext, setback: Setback): Promise<void> {
  const { service, metrics } = context;
  const { topic, shard, position, committed } = setback;
  invariant(position < committed, 'a setback moves the position of a shard back');
  const last = await lastDeleted(context, setback);
  metrics.lostCommits.inc({ result: last > position ? 'unrepaired' : 'repaired' });
  if (last <= position) return;
  const message =
    `the database of ${service} has lost the work on events of ${topic} up to ${timeOf(last)}, which the topic may ` +
    `have deleted. Process those that are missing by hand: the publisher's table kit_outbox has them, with this ` +
    `topic and \`shard = ${shard} and position > ${position} and position <= ${last}\``;
  const details = { topic, shard, after: position, last };
  context.report(new KvorumError('ERR_COMMIT_LOST', message, { details }), { part: `topic ${topic}` });
}

/** Returns the position up to which the processed events of the shard may be deleted. */
async function lastDeleted({ client }: KitContext, { topic, shard, committed, released }: Setback): Promise<number> {
  const keys = new TopicKeys(topic);
  const { entries } = await client.keys({ prefix: keys.events(shard), limit: 1 });
  // Read after the entries: it is written before they are deleted.
  const early = await client.with(json<number>()).get(keys.deletedEarly);
  const [oldest] = entries.map(({ key }) => parseEntryKey(key.slice(keys.allEvents.length)));
  // Events are deleted in their order. A publisher of an earlier release deletes them at once.
  if (oldest === undefined || oldest.position - oldest.count >= committed) return committed;
  return Math.min(oldest.position - oldest.count, Math.max(released, early?.value ?? 0));
}
