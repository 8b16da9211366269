/** The part of a move that concerns the database of a service: its outbox, fences and layout. */
import { json, type Client } from '../../client/index.ts';
import { invariant, KvorumError } from '../../errors.ts';
import { cellsOfSet, nameInCell } from '../cells/cell-place.ts';
import { FENCE_SCOPE } from '../cells/cell-shard.ts';
import { hasClusterRows, layoutName, storedLayout } from '../cells/database-layout.ts';
import { movesName } from '../cells/late-rows.ts';
import type { Database, Sql } from '../database/types.ts';
import { performFlowItem } from '../flow/requests/requests.ts';
import { endOf, ServiceKeys, SHARDS, sortable, TopicKeys } from '../keys.ts';
import { listTopicNames } from '../names/known-names.ts';
import type { StoredPosition } from '../topic/subscriber/stored-progress.ts';
import { lastPosition, Outbox } from '../tx/outbox.ts';
import { isRefusal } from '../tx/placed-items.ts';
import type { FlowItem, InvalidationItem } from '../tx/types.ts';
import type { KitContext, KitEnvironment, RequestContext } from '../types.ts';
import type { UnguardedWrites } from './unguarded-writes.ts';

/** State of the outbox of an old cell, after its relay has stopped. */
export interface OutboxState {
  /** The cell has all rows up to this position. */
  readonly published: number;
  /** The cell has the starts and messages up to this position, at least `published`. */
  readonly performed: number;
}

export interface DatabaseSwitch {
  readonly move: string;
  readonly service: string;
  /** One for each old cell. */
  readonly outboxes: readonly OutboxState[];
  /** Number of new cells. */
  readonly count: number;
  /** Above all tokens of the old set, and below all tokens of the new set. */
  readonly token: number;
}

/** Returns the position after which the relays of the new set begin. */
export function firstPositionAfter(outboxes: readonly OutboxState[]): number {
  return Math.max(...outboxes.map(({ performed }) => performed));
}

/** Rejects with ERR_CONFIG unless the service has used this database, or none, with the old set. */
export async function checkDatabase(
  service: string,
  database: Database | null,
  from: readonly Client[],
): Promise<void> {
  const refusal = (problem: string): KvorumError =>
    new KvorumError('ERR_CONFIG', `cannot move ${service}: ${problem}`, { details: { service } });
  const keys = new ServiceKeys(service, from.length > 1);
  if (database !== null) {
    const count = Math.abs(await storedLayout(database, service));
    if (count !== from.length || (count === 1 && !(await hasClusterRows(database, service)))) {
      throw refusal('it has not used this database with the old set. Check its address, or start the service once');
    }
  }
  for (const [index, cell] of cellsOfSet(from.length).entries()) {
    const client = from[index]!;
    const published = await numberAt(client, keys.published);
    const lastRelay = await kindOfLastRelay(client, keys);
    if (database === null) {
      if (lastRelay === 'database' || (await subscribesWithDatabase(client, service)))
        throw refusal(`it has a database: name it with --database ${service}=URL`);
      continue;
    }
    const name = nameInCell(service, cell);
    // Positions are times, so only the right database has exactly this one.
    const kept = [await lastPosition(database, name, published), await new Outbox(database, name).deletedPosition()];
    if (kept.includes(published) || lastRelay === 'keys') continue;
    throw refusal(
      'the old set has events or starts that this database lacks. Check its address. After a failover, let the ' +
        'service run for a minute first',
    );
  }
}

/** Returns the outbox from which a cell got its last rows; null if the cell does not show it. */
async function kindOfLastRelay(client: Client, keys: ServiceKeys): Promise<'database' | 'keys' | null> {
  const prefix = keys.publishedRows;
  const since = await numberAt(client, keys.publishedWithoutDatabase);
  const { entries } = await client.keys({ start: prefix + sortable(since), end: endOf(prefix), limit: 1 });
  return entries.length > 0 ? 'database' : since > 0 ? 'keys' : null;
}

async function subscribesWithDatabase(client: Client, service: string): Promise<boolean> {
  for (const topic of await listTopicNames(client)) {
    const prefix = new TopicKeys(topic).positions(service);
    const { entries } = await client.with(json<StoredPosition>()).list({ prefix, limit: 1 });
    if (entries[0]?.value.committed !== undefined) return true;
  }
  return false;
}

async function numberAt(client: Client, key: string): Promise<number> {
  return Number((await client.get(key))?.value ?? 0);
}

/** Keys for the move's own writes to a closed set. They look for the marks where none is. */
class UnmarkedKeys extends ServiceKeys {
  override get moved(): string {
    return `${super.moved}/never`;
  }

  override get movedToCells(): string {
    return this.moved;
  }
}

/**
 * Performs the starts and messages that have a position, as the next relay would. The last relay
 * may have performed some of them, and only under the same position a repetition has no effect.
 */
export async function finishOutboxes(
  old: Pick<KitContext, 'service' | 'database' | 'environment' | 'report'>,
  from: readonly Client[],
  writes: UnguardedWrites,
): Promise<OutboxState[]> {
  const { service, database } = old;
  const keys = new UnmarkedKeys(service, from.length > 1);
  const states: OutboxState[] = [];
  for (const [index, cell] of cellsOfSet(from.length).entries()) {
    const client = from[index]!;
    const context = { ...old, client, keys, instance: null };
    const outbox = database === null ? null : new Outbox(database, nameInCell(service, cell));
    const published = await numberAt(client, keys.published);
    let performed = published;
    for (let rows = await outbox?.rowsAfter(performed); rows?.length; rows = await outbox!.rowsAfter(performed)) {
      for (const { topic, body, position } of rows) {
        if (topic === null) await perform(context, JSON.parse(body) as FlowItem | InvalidationItem, position, writes);
        performed = position;
      }
    }
    invariant(performed >= published, 'the starts of an outbox are performed up to its published position');
    states.push({ published, performed });
  }
  return states;
}

async function perform(
  context: RequestContext & Pick<KitContext, 'report'>,
  item: FlowItem | InvalidationItem,
  position: number,
  writes: UnguardedWrites,
): Promise<void> {
  // Instances of the new set begin with empty caches.
  if (item.type === 'invalidation') return;
  const sentAt = Math.floor(position / 1000);
  // The clock of this machine may be days off.
  const own = context.environment;
  const environment: KitEnvironment = {
    now: () => own.now(),
    wallNow: () => sentAt,
    random: () => own.random(),
    after: (delayMs, task, background) => own.after(delayMs, task, background),
  };
  try {
    const write = (): Promise<void> =>
      performFlowItem({ ...context, environment }, item, position.toString(36), sentAt);
    await writes.run(`repeated a ${item.type} for the run ${item.id} of ${item.flow}`, write, 'Check that run');
  } catch (error) {
    if (!isRefusal(error)) throw error;
    context.report(error, { part: `${item.type} for flow ${item.flow}`, key: item.id });
  }
}

export async function isSwitched(sql: Sql, { move, service }: DatabaseSwitch): Promise<boolean> {
  const query = 'select position from kit_position where service = $1 and topic = $2';
  return (await sql.query(query, [movesName(service), move])).rowCount > 0;
}

/** Gives the database to the new set, with one transaction. A repetition changes nothing. */
export async function switchDatabase(database: Database, change: DatabaseSwitch): Promise<void> {
  const { move, service, outboxes, count } = change;
  await database.transaction(async (sql) => {
    const { rowCount } = await sql.query(
      'insert into kit_position (service, topic, shard, position) values ($1, $2, 0, $3) on conflict do nothing',
      [movesName(service), move, outboxes.length],
    );
    if (rowCount === 0) return;
    // First: it waits for the open transactions of a paused relay.
    await raiseFences(sql, change);
    // A name may have rows from an earlier set, which its relay must not publish again.
    for (const cell of count === outboxes.length ? [] : cellsOfSet(count)) {
      const stale = [nameInCell(service, cell), firstPositionAfter(outboxes)];
      await sql.query('delete from kit_outbox where service = $1 and position > $2', stale);
    }
    await relabelOutbox(sql, change);
    const hasLeftCells = (await storedLayout(sql, service)) < 0 || ![1, count].includes(outboxes.length);
    await setPosition(sql, layoutName(service), hasLeftCells ? -count : count);
    for (const cell of cellsOfSet(count)) {
      // As after the deletion of old rows, so that no relay looks for the rows before.
      await setPosition(sql, nameInCell(service, cell), firstPositionAfter(outboxes));
    }
    for (const cell of [...cellsOfSet(outboxes.length), ...cellsOfSet(count)]) {
      await sql.query('delete from kit_subscriber where service = $1', [nameInCell(service, cell)]);
    }
  });
}

async function raiseFences(sql: Sql, { service, count, token }: DatabaseSwitch): Promise<void> {
  const rows = Array.from({ length: SHARDS }, (_, shard) => `($1, ${shard}, $2)`).join(', ');
  const raise = `insert into kvorum_fence (space, shard, token) values ${rows}
  on conflict (space, shard) do update set token = excluded.token`;
  // On cells, the fences of the single cluster stay closed, as `moveDatabase` leaves them.
  await sql.query(raise, [service, count === 1 ? token : Number.MAX_SAFE_INTEGER]);
  await sql.query(raise, [FENCE_SCOPE + service, token]);
}

/** Makes all rows that the old set lacks new rows of their new cells. Their ids keep the order. */
async function relabelOutbox(sql: Sql, { service, outboxes, count }: DatabaseSwitch): Promise<void> {
  for (const [at, oldCell] of cellsOfSet(outboxes.length).entries()) {
    const { published, performed } = outboxes[at]!;
    for (const [index, cell] of cellsOfSet(count).entries()) {
      const names = [nameInCell(service, oldCell), nameInCell(service, cell)];
      const ofCell = `shard % ${count} = ${index}`;
      const renew = `update kit_outbox set service = $2, position = 0 where service = $1 and ${ofCell}`;
      await sql.query(`${renew} and position <= 0`, names);
      await sql.query(`${renew} and position > $3 and (topic is not null or position > $4)`, [
        ...names,
        published,
        performed,
      ]);
      // Starts that wait for room: see held-starts.ts.
      await sql.query(`update kit_outbox set topic = $2 where service = '' and topic = $1 and ${ofCell}`, names);
    }
  }
}

async function setPosition(sql: Sql, name: string, position: number): Promise<void> {
  await sql.query(
    `insert into kit_position (service, topic, shard, position) values ($1, '', 0, $2)
  on conflict (service, topic, shard) do update set position = excluded.position`,
    [name, position],
  );
}
