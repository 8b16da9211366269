/**
 * HeldStarts lets starts of runs wait in the outbox while the service has too many unfinished runs,
 * and with them the messages to these runs. Events and other messages continue.
 *
 * A row that waits has an empty name of the service, so that the relay does not read it with
 * the events. The column `topic` has the name, and `position` is -1 - SHARD.
 */
import type { Shard } from '../../client/index.ts';
import { nameInCell } from '../cells/cell-place.ts';
import type { Database, Sql } from '../database/types.ts';
import { inParallel } from '../in-parallel.ts';
import type { KitContext } from '../types.ts';
import { outboxById, type OutboxRow } from './outbox.ts';
import type { FlowItem, StartCapacity } from './types.ts';

/** Interval at which the relay looks whether there is room. */
const LOOK_MS = 1000;
/** Starts that become new again in a transaction. */
const MAX_RELEASED = 100;
/** First characters of the body of a start. */
const START = '{"type":"start"';
/** First characters of the body of a message. */
const MESSAGE = '{"type":"message"';

const HELD = "service = '' and topic = $1";
/** Sets rows aside. The parameters are the service, and the ids as a JSON list or an array. */
const HOLD = {
  postgres: `update kit_outbox set service = '', topic = $1, position = -1 - shard where id = any ($2::bigint[])`,
  sqlite: `update kit_outbox set service = '', topic = $1, position = -1 - shard
  where id in (select value from json_each($2))`,
} as const;

/** Row that waits. PostgreSQL returns a bigint as text. */
interface HeldRow extends Pick<OutboxRow, 'shard' | 'body'> {
  readonly id: number | string;
}

export class HeldStarts {
  readonly #context: KitContext;
  /** See `nameInCell`. */
  readonly #service: string;
  readonly #database: Database;
  readonly #shard: Shard;
  readonly #capacity: StartCapacity;
  /** Some rows may wait. */
  #hasHeld = true;
  #nextLook = 0;
  /** Ids of rows that have waited and are new again. */
  readonly #released = new Set<number>();
  /** Id of the last message whose run `#startedRuns` has looked for. */
  #lastMessage = 0;
  /** Id of the last start that was released. 0 if an older start may wait. */
  #lastStart = 0;
  #isReported = false;

  constructor(context: KitContext, database: Database, shard: Shard, capacity: StartCapacity) {
    this.#context = context;
    this.#service = nameInCell(context.service, context.cell);
    this.#database = database;
    this.#shard = shard;
    this.#capacity = capacity;
  }

  /** The relay begins again, since its last transaction may have failed. */
  restart(): void {
    this.#hasHeld = true;
    this.#nextLook = 0;
    this.#lastStart = 0;
    this.#released.clear();
  }

  /** Returns whether none of the new rows has to wait, without a call to the cluster. */
  areKnownFree(rows: readonly OutboxRow[]): boolean {
    if (this.#hasHeld) return !rows.some((row) => itemOf(row) !== null);
    const starts = rows.filter(isStart).length;
    return starts === 0 || starts <= this.#capacity.knownRoom;
  }

  /** The rows got positions, so their runs start. */
  placed(rows: readonly OutboxRow[]): void {
    for (const { id } of rows) this.#released.delete(id);
    this.#capacity.take(rows.filter(isStart).length);
  }

  /** Puts new rows aside that have to wait, and returns the others. */
  async withoutHeld(rows: readonly OutboxRow[]): Promise<OutboxRow[]> {
    const items = rows.map((row) => (this.#released.has(row.id) ? null : itemOf(row)));
    const heldRuns = await this.#heldRuns(items);
    const isHeld = await inParallel(items, async (item, i) => {
      if (item === null) return false;
      if (heldRuns.has(nameOf(item))) return true;
      return item.type === 'message' && this.#hasHeld && (await this.#isHeld(rows[i]!.shard, item));
    });
    const held = rows.filter((_, i) => isHeld[i]);
    if (held.length > 0) await this.#hold(held);
    return rows.filter((_, i) => !isHeld[i]);
  }

  /** Returns the runs that cannot start yet. */
  async #heldRuns(items: readonly (FlowItem | null)[]): Promise<ReadonlySet<string>> {
    const starts = new Map(items.flatMap((item) => (item?.type === 'start' ? [[nameOf(item), item]] : [])));
    if (starts.size === 0) return new Set();
    const room = this.#hasHeld ? 0 : (await this.#capacity.room()) - this.#released.size;
    const excess = [...starts].slice(Math.max(0, room));
    const exist = await inParallel(excess, ([, item]) => this.#capacity.exists(item));
    return new Set(excess.flatMap(([run], i) => (exist[i] ? [] : [run])));
  }

  /**
   * Makes the oldest starts new again if there is room for them, each with the messages to its run:
   * the run may need them to end. Returns whether there are such rows.
   */
  async release(): Promise<boolean> {
    const { environment } = this.#context;
    if (!this.#hasHeld || environment.now() < this.#nextLook) return false;
    const { rowCount } = await this.#database.query(`select id from kit_outbox where ${HELD} limit 1`, [this.#service]);
    this.#hasHeld = rowCount > 0;
    if (!this.#hasHeld) this.#isReported = false;
    const room = this.#hasHeld ? (await this.#capacity.room()) - this.#released.size : 0;
    if (room <= 0) this.#nextLook = environment.now() + LOOK_MS;
    if (!this.#hasHeld) return false;
    const rows = room > 0 ? await this.#nextStarts(Math.min(room, MAX_RELEASED)) : await this.#startedRuns();
    if (rows.length === 0) return false;
    const ids = await this.#database.transaction((sql) => this.#release(sql, rows), { shard: this.#shard });
    for (const id of ids) this.#released.add(id);
    return ids.length > 0;
  }

  async #nextStarts(limit: number): Promise<readonly HeldRow[]> {
    const starts = await this.#oldest(START, limit, this.#lastStart);
    this.#lastStart = starts.length < limit ? 0 : Number(starts.at(-1)!.id);
    return starts;
  }

  /**
   * Returns messages that wait although their runs exist, because a caller has started them. Such a
   * run may need its message to end. Each call looks at further messages.
   */
  async #startedRuns(): Promise<readonly HeldRow[]> {
    const messages = await this.#oldest(MESSAGE, MAX_RELEASED, this.#lastMessage);
    this.#lastMessage = Number(messages.at(-1)?.id ?? 0);
    const exist = await inParallel(messages, ({ body }) => this.#capacity.exists(JSON.parse(body) as FlowItem));
    return messages.filter((_, i) => exist[i]);
  }

  /** Returns waiting rows whose bodies begin with a text. */
  async #oldest(start: string, limit: number, after: number): Promise<readonly HeldRow[]> {
    // The first page skips the published rows by the index. Each further page continues by id.
    const table = after === 0 ? 'kit_outbox' : outboxById(this.#database);
    const { rows } = await this.#database.query<HeldRow>(
      `select id, shard, body from ${table}
  where ${HELD} and id > $2 and substr(body, 1, ${start.length}) = '${start}' order by id limit $3`,
      [this.#service, after, limit],
    );
    return rows;
  }

  /** Makes all rows new again that belong to the runs of the given ones. */
  async #release(sql: Sql, rows: readonly HeldRow[]): Promise<readonly number[]> {
    const ids: number[] = [];
    for (const { shard, body } of rows) {
      const released = await sql.query<{ readonly id: number | string }>(
        `update kit_outbox set service = $1, topic = null, position = 0
  where ${HELD} and position = $2 and (${beginsWith('$3')} or ${beginsWith('$4')}) returning id`,
        [this.#service, -1 - shard, ...['start', 'message'].map((type) => beginOf(type, JSON.parse(body) as FlowItem))],
      );
      ids.push(...released.rows.map(({ id }) => Number(id)));
    }
    return ids;
  }

  async #hold(rows: readonly OutboxRow[]): Promise<void> {
    const { dialect } = this.#database;
    const ids = rows.map(({ id }) => id);
    const values = [this.#service, dialect === 'sqlite' ? JSON.stringify(ids) : ids];
    await this.#database.transaction((sql) => sql.query(HOLD[dialect], values), { shard: this.#shard });
    this.#hasHeld = true;
    if (ids.some((id) => id <= this.#lastStart)) this.#lastStart = 0;
    if (this.#isReported) return;
    this.#isReported = true;
    this.#context.report(this.#capacity.refusal(), { part: 'relay' });
  }

  /** Returns whether the start of the run waits. */
  async #isHeld(shard: number, item: FlowItem): Promise<boolean> {
    const { rowCount } = await this.#database.query(
      `select id from kit_outbox where ${HELD} and position = $2 and ${beginsWith('$3')} limit 1`,
      [this.#service, -1 - shard, beginOf('start', item)],
    );
    return rowCount > 0;
  }
}

/** Condition that the body of a row begins with the text of a parameter. */
function beginsWith(parameter: string): string {
  const text = `cast(${parameter} as text)`;
  return `substr(body, 1, length(${text})) = ${text}`;
}

/** First characters of all starts, or messages, of a run. */
function beginOf(type: string, { flow, id }: FlowItem): string {
  return JSON.stringify({ type, flow, id }).slice(0, -1);
}

/** Distinguishes the runs of all flows. */
function nameOf({ flow, id }: FlowItem): string {
  return JSON.stringify([flow, id]);
}

function isStart({ topic, body }: OutboxRow): boolean {
  return topic === null && body.startsWith(START);
}

/** Returns the start or message of a row; null for anything else. */
function itemOf({ topic, body }: OutboxRow): FlowItem | null {
  return topic === null && !body.startsWith('{"type":"invalidation"') ? (JSON.parse(body) as FlowItem) : null;
}
