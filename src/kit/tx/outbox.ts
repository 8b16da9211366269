/**
 * Table kit_outbox, as the relay uses it. The column `position` contains:
 *
 * - 0: the row is new.
 * - a positive number: the position at which the row is or will be published.
 * - a negative number: the row waits because its topic is full. Each topic has its own number.
 */
import { createHash } from 'node:crypto';

import type { Shard } from '../../client/index.ts';
import type { LateRows } from '../cells/late-rows.ts';
import type { Database, Sql } from '../database/types.ts';

/**
 * Rows that are read at a time. Many, because each look and each change of positions waits behind
 * the transactions of the service.
 */
export const BATCH_ROWS = 1000;
/** Size of a batch, unless a single row is larger. */
const BATCH_BYTES = 1024 * 1024;

export interface OutboxRow {
  readonly id: number;
  readonly position: number;
  /** Null for a start, a message or an invalidation. */
  readonly topic: string | null;
  readonly shard: number;
  /** JSON: a `StoredEvent`, a `FlowItem` or an `InvalidationItem`. */
  readonly body: string;
}

/** Row as the driver returns it. PostgreSQL returns a bigint as text. */
interface StoredRow extends Omit<OutboxRow, 'id' | 'position'> {
  readonly id: number | string;
  readonly position: number | string;
}

/** Row with the new value of its column `position`. */
export type Move = readonly [row: OutboxRow, position: number];

/**
 * Name in kit_position of the highest position that was deleted from the outbox. No topic has it,
 * since the names of topics are not empty.
 */
const DELETED_ROWS = '';

const COLUMNS = 'select id, position, topic, shard, body from kit_outbox where service = $1';

/**
 * Sets the positions of rows. The parameters are the lists of ids and positions; for SQLite, an
 * object of positions by id.
 */
const MOVE = {
  postgres: `update kit_outbox set position = moved.position
  from unnest($1::bigint[], $2::bigint[]) as moved (id, position) where kit_outbox.id = moved.id`,
  sqlite: `update kit_outbox set position = moved.value
  from json_each($1) as moved where kit_outbox.id = cast(moved.key as integer)`,
} as const;

/** The database has lost positions that it had committed. The relay repairs it. */
export class LostPositionsError extends Error {}

export class Outbox {
  readonly lookMs: number;
  /** Each batch costs the nodes some milliseconds of CPU time, however small it is. */
  readonly gatherMs: number;
  readonly #database: Database;
  readonly #service: string;
  readonly #lateRows: LateRows | undefined;
  /** Highest position that the table must have. Otherwise its new rows may be published already. */
  expectedPosition = 0;

  /** `service`: see `nameInCell`. The relays of all `cells` together look every 10 ms. */
  constructor(database: Database, service: string, cells = 1, lateRows?: LateRows) {
    this.lookMs = 10 * cells;
    // A cell gets only its part of the rows. More than 100 ms would delay the events too much.
    this.gatherMs = Math.min(100, 50 * cells);
    this.#database = database;
    this.#service = service;
    this.#lateRows = lateRows;
  }

  /** New rows in the order of their transactions. */
  async newRows(): Promise<OutboxRow[]> {
    return await this.#newRows(this.#database);
  }

  /**
   * Reads new rows and sets their positions in one transaction, unless another instance has claimed
   * the shard. `place` may be called again after a conflict. If it returns null, the rows stay new.
   */
  async placeNewRows(place: (rows: readonly OutboxRow[]) => readonly Move[] | null, shard: Shard): Promise<void> {
    await this.#database.transaction(
      async (sql) => {
        const moves = place(await this.#newRows(sql));
        if (moves !== null && moves.length > 0) await this.#move(sql, moves);
      },
      { shard },
    );
  }

  /** Rows that wait because their topic is full. */
  async heldRows(topic: string): Promise<OutboxRow[]> {
    return await this.#rows(this.#database, `${COLUMNS} and position = $2 order by id limit ${BATCH_ROWS}`, [
      heldPosition(topic),
    ]);
  }

  /** Rows with a position above `position`, which the cluster may not have. */
  async rowsAfter(position: number): Promise<OutboxRow[]> {
    return await this.#rows(this.#database, `${COLUMNS} and position > $2 order by position limit ${BATCH_ROWS}`, [
      position,
    ]);
  }

  /** Topics with rows that wait for room. Reads one row for each. */
  async heldTopics(): Promise<string[]> {
    const topics: string[] = [];
    let after = -Infinity;
    for (;;) {
      const { rows } = await this.#database.query<{ readonly position: unknown; readonly topic: string }>(
        `select position, topic from kit_outbox
  where service = $1 and position > $2 and position < 0 order by position limit 1`,
        [this.#service, after === -Infinity ? Number.MIN_SAFE_INTEGER : after],
      );
      const [row] = rows;
      if (row === undefined) return topics;
      topics.push(row.topic);
      after = Number(row.position);
    }
  }

  /** Highest position; 0 if no row has one. */
  async lastPosition(): Promise<number> {
    return await lastPosition(this.#database, this.#service);
  }

  /** Highest position of a deleted row; 0 if no row was deleted. */
  async deletedPosition(): Promise<number> {
    const { rows } = await this.#database.query<{ readonly position: unknown }>(
      'select position from kit_position where service = $1 and topic = $2',
      [this.#service, DELETED_ROWS],
    );
    return Number(rows[0]?.position ?? 0);
  }

  /** Sets positions, unless another instance has claimed the shard. */
  async move(moves: readonly Move[], shard: Shard): Promise<void> {
    await this.#database.transaction((sql) => this.#move(sql, moves), { shard });
  }

  async #newRows(sql: Sql): Promise<OutboxRow[]> {
    const read = (): Promise<OutboxRow[]> =>
      this.#rows(sql, `${COLUMNS} and position = 0 order by id limit ${BATCH_ROWS}`, []);
    const rows = await read();
    if (this.#lateRows?.isDue !== true) return rows;
    // A late row that was committed before one of these rows comes first.
    await this.#lateRows.adopt(sql);
    const last = rows.at(-1)?.id;
    return last === undefined ? rows : (await read()).filter(({ id }) => id <= last);
  }

  async #move(sql: Sql, moves: readonly Move[]): Promise<void> {
    if ((await lastPosition(sql, this.#service)) < this.expectedPosition) throw new LostPositionsError();
    const { dialect } = this.#database;
    const values =
      dialect === 'sqlite'
        ? [Object.fromEntries(moves.map(([{ id }, position]) => [id, position]))]
        : [moves.map(([{ id }]) => id), moves.map(([, position]) => position)];
    await sql.query(MOVE[dialect], values);
  }

  async #rows(sql: Sql, text: string, values: readonly unknown[]): Promise<OutboxRow[]> {
    const { rows } = await sql.query<StoredRow>(text, [this.#service, ...values]);
    let bytes = 0;
    const fitting: OutboxRow[] = [];
    for (const { id, position, topic, shard, body } of rows) {
      bytes += Buffer.byteLength(body);
      if (bytes > BATCH_BYTES && fitting.length > 0) break;
      fitting.push({ id: Number(id), position: Number(position), topic, shard, body });
    }
    return fitting;
  }
}

/** Returns the highest position up to `limit`; 0 if no row has one. */
export async function lastPosition(sql: Sql, service: string, limit = Number.MAX_SAFE_INTEGER): Promise<number> {
  const { rows } = await sql.query<{ readonly position: unknown }>(
    `select position from kit_outbox
  where service = $1 and position > 0 and position <= $2 order by position desc limit 1`,
    [service, limit],
  );
  return Number(rows[0]?.position ?? 0);
}

/** Lowest and highest id of some rows. */
export interface MessageIds {
  readonly first: number;
  readonly last: number;
}

/**
 * Returns the messages to runs that a cluster with the position `published` lacks, by shard.
 * `formerNames`: see `formerOutboxes`.
 */
export async function unpublishedMessages(
  sql: Sql,
  service: string,
  published: number,
  formerNames: readonly string[] = [],
): Promise<Map<number, MessageIds>> {
  const names = ['$1', ...formerNames.map((_, i) => `$${i + 3}`)].join(', ');
  const messages = `select shard, id from kit_outbox where topic is null and body like '{"type":"message"%'`;
  const { rows } = await sql.query<{ readonly shard: number; readonly first_id: unknown; readonly last_id: unknown }>(
    `select shard, min(id) as first_id, max(id) as last_id from (
  ${messages} and service in (${names}) and position = 0
  union all ${messages} and service = $1 and position > $2) as messages group by shard`,
    [service, published, ...formerNames],
  );
  return new Map(
    rows.map(({ shard, first_id, last_id }) => [shard, { first: Number(first_id), last: Number(last_id) }]),
  );
}

/** Positions are times in microseconds. */
export function timeOf(position: number): string {
  return new Date(position / 1000).toISOString();
}

/** Value of the column `position` for rows that wait for room in a topic. */
export function heldPosition(topic: string): number {
  return -1 - createHash('sha256').update(topic).digest().readUIntBE(0, 6);
}

/** Stores the highest position that `deletePublished` is going to delete. */
export async function noteDeletion(sql: Sql, service: string, before: number): Promise<void> {
  await sql.query(
    `insert into kit_position (service, topic, shard, position)
  select service, $3, 0, position from kit_outbox
  where service = $1 and position > 0 and position < $2 order by position desc limit 1
  on conflict (service, topic, shard) do update set position = excluded.position
  where kit_position.position < excluded.position`,
    [service, before, DELETED_ROWS],
  );
}

/**
 * Deletes up to `limit` rows that were published before a position. Returns their number. Rows that
 * are not published stay.
 */
export async function deletePublished(sql: Sql, service: string, before: number, limit: number): Promise<number> {
  const { rowCount } = await sql.query(
    `delete from kit_outbox where id in (
  select id from kit_outbox where service = $1 and position > 0 and position < $2 order by position limit $3)`,
    [service, before, limit],
  );
  return rowCount;
}

/** The outbox, for a statement by id. SQLite would prefer to read all rows of the service. */
export function outboxById({ dialect }: Pick<Database, 'dialect'>): string {
  return dialect === 'sqlite' ? 'kit_outbox not indexed' : 'kit_outbox';
}
