/**
 * Progress of a service with a database. The transaction of the handlers also advances the
 * position, so each event takes effect exactly once.
 */
import { put, type Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { Database, Sql } from '../../database/types.ts';
import { TopicKeys } from '../../keys.ts';
import { OutgoingTransaction } from '../../tx/outgoing.ts';
import type { RunTransaction } from '../../tx/types.ts';
import type { KitContext, StoredEvent } from '../../types.ts';
import { storable } from './attempts.ts';
import type { ClusterAccess, SubscribedTopic } from './cluster-progress.ts';
import { CONFIRMATIONS, reportSetback } from './database-check.ts';
import { reportedEvents, type StoredPosition, type StoredProgress } from './stored-progress.ts';
import type { OwnedWriter } from './owned-writer.ts';
import { ParkedCopies } from './parked-copies.ts';
import { ParkedQueues } from './parked-queues.ts';
import type { ParkedCopy, ParkedEvent, Progress, Step, Work } from './progress.ts';
import type { ProgressStore } from './progress-store.ts';

/** Largest number of events in one transaction: see `SharedTransaction`. */
const BATCH = 32;

const REMOVE = 'delete from kit_parked where service = $1 and topic = $2 and shard = $3 and position = $4';
/** An earlier event of the key is back if the database has lost its removal. */
const REMOVE_FIRST = `${REMOVE} and not exists (select 1 from kit_parked
  where service = $1 and topic = $2 and shard = $3 and position < $4 and key = $5)`;

interface PositionRow {
  readonly position: unknown;
  readonly starts: number;
}

interface ParkedRow {
  readonly position: unknown;
  readonly body: string;
  readonly attempts: number;
  readonly due: unknown;
  readonly error: string | null;
}

export interface DatabaseAccess extends ClusterAccess {
  readonly database: Database;
  readonly run: RunTransaction;
}

export class DatabaseProgress implements ProgressStore {
  readonly batch = BATCH;
  readonly window = BATCH;
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #run: RunTransaction;
  readonly #reader: StoredProgress;
  readonly #writer: OwnedWriter;
  readonly #shard: Shard;
  readonly #topic: string;
  readonly #events: Pick<StoredPosition, 'events'>;
  /** Parameters $1 to $3 of all statements. */
  readonly #row: readonly [service: string, topic: string, shard: number];
  /** The table has a row for the shard. It is inserted with the first event. */
  #hasRow = false;
  /** Position in the table. */
  #position = 0;
  /** See `StoredPosition.released`. */
  #released = 0;
  /** Position that is released next, with the number of checks that have found it. */
  #candidate: { readonly position: number; checks: number } | null = null;
  /** JSON of the position that was last written to the cluster. */
  #reported = '';
  /** Null before the first load. */
  #copies: ParkedCopies | null = null;

  constructor(
    context: KitContext,
    { database, run, reader, writer }: DatabaseAccess,
    shard: Shard,
    { name, events }: SubscribedTopic,
  ) {
    this.#context = context;
    this.#database = database;
    this.#run = run;
    this.#reader = reader;
    this.#writer = writer;
    this.#shard = shard;
    this.#topic = name;
    this.#events = reportedEvents(context, shard.number, events);
    this.#row = [context.service, name, shard.number];
  }

  async load(): Promise<Progress> {
    const stored = this.#copies === null ? await this.#reader.parked(this.#topic, this.#shard.number) : null;
    const originals = stored === null ? [] : originalsOf(stored);
    if (stored !== null) {
      const reported = await this.#reader.position(this.#topic, this.#shard.number);
      await this.#import(originals, reported);
      this.#position = reported?.committed ?? 0;
      this.#released = reported?.released ?? reported?.committed ?? Infinity;
    }
    const { rows } = await this.#database.query<PositionRow>(
      'select position, starts from kit_position where service = $1 and topic = $2 and shard = $3',
      this.#row,
    );
    const [row] = rows;
    this.#hasRow = row !== undefined;
    const parkedRows = await this.#database.query<ParkedRow>(
      `select position, body, attempts, due, error from kit_parked
  where service = $1 and topic = $2 and shard = $3 order by position`,
      this.#row,
    );
    const parked = parkedRows.rows.map(parkedOf);
    if (stored !== null) {
      const copies = new ParkedCopies((event) => this.#copyName(event), stored);
      // Before the events can be processed: no later owner must import them again.
      if (originals.length > 0) await this.#writer.write(this.#shard, copies.update(new ParkedQueues(parked)));
      this.#copies = copies;
    }
    this.#copies?.recheck();
    // A new subscriber begins where the cluster says.
    const first = row === undefined ? await this.#reader.position(this.#topic, this.#shard.number) : null;
    const position = Number(row?.position ?? first?.released ?? first?.position ?? 0);
    if (position < this.#position) await this.#goBack(position);
    this.#released = Math.min(this.#released, position);
    this.#position = position;
    return { position: this.#position, starts: row?.starts ?? 0, parked };
  }

  /** The database has lost the commits after a position. Their events are processed again. */
  async #goBack(position: number): Promise<void> {
    const name = { topic: this.#topic, shard: this.#shard.number };
    await reportSetback(this.#context, { ...name, position, committed: this.#position, released: this.#released });
    this.#candidate = null;
  }

  beginCheck(): (position: number) => boolean {
    const committed = this.#position;
    return (position) => {
      if (this.#hasRow && position < committed) return false;
      if (committed <= this.#released) return true;
      this.#candidate ??= { position: committed, checks: 0 };
      if (++this.#candidate.checks < CONFIRMATIONS) return true;
      this.#released = this.#candidate.position;
      this.#candidate = null;
      return true;
    };
  }

  /**
   * Takes over the progress of an earlier owner without a database: the events that it has parked,
   * and its position. Any other position in the cluster may be ahead of the processed events.
   */
  async #import(events: readonly ParkedEvent[], stored: StoredPosition | null): Promise<void> {
    if (events.length === 0 && stored?.original !== true) return;
    await this.#change(async (sql) => {
      for (const event of events) await this.#park(sql, event);
      await sql.query(
        `update kit_position set position = $4, starts = 0
  where service = $1 and topic = $2 and shard = $3 and position < $4`,
        [...this.#row, stored?.position ?? 0],
      );
    });
  }

  async begin(position: number, starts: number): Promise<void> {
    await this.#change((sql) => this.#move(sql, { position, starts }));
    this.#hasRow = true;
    this.#position = position;
  }

  async advance(work: Work<Step>): Promise<Step> {
    const result = await this.#run(
      async (tx) => {
        const step = await work(tx);
        const sql = OutgoingTransaction.ownSql(tx);
        await this.#move(sql, step);
        for (const event of step.park) await this.#park(sql, event);
        return step;
      },
      { shard: this.#shard },
    );
    this.#hasRow = true;
    this.#position = result.position;
    return result;
  }

  async update(event: ParkedEvent): Promise<void> {
    await this.#change(async (sql) => {
      const { attempts, due, error } = event;
      const body = bodyOf(event);
      const { rowCount } = await sql.query(
        `update kit_parked set attempts = $5, due = $6, error = $7, body = $8
  where service = $1 and topic = $2 and shard = $3 and position = $4`,
        [...this.#row, event.position, attempts, due, error, body],
      );
      if (rowCount === 0) throw changed();
    });
  }

  async remove({ position, event }: ParkedEvent, work?: Work<void>): Promise<void> {
    await this.#run(
      async (tx) => {
        const { rowCount } = await OutgoingTransaction.ownSql(tx).query(work === undefined ? REMOVE : REMOVE_FIRST, [
          ...this.#row,
          position,
          ...(work === undefined ? [] : [storable(event.key)]),
        ]);
        if (rowCount === 0) throw changed();
        await work?.(tx);
      },
      { shard: this.#shard },
    );
  }

  async report(position: number, parked: ParkedQueues, isLast: boolean): Promise<void> {
    // The next owner reads the table.
    if (isLast || this.#copies === null) return;
    const operations = this.#copies.update(parked);
    const released = this.#released < this.#position ? this.#released : undefined;
    const stored: StoredPosition = { position, starts: 0, committed: this.#position, released, ...this.#events };
    const text = JSON.stringify(stored);
    if (text !== this.#reported) {
      const key = new TopicKeys(this.#topic).position(this.#context.service, this.#shard.number);
      operations.push(put<unknown>(key, stored));
      this.#reported = text;
    }
    // The writer repeats the write until the shard is lost.
    if (operations.length > 0) await this.#writer.write(this.#shard, operations);
  }

  #copyName({ event, position }: ParkedEvent): string {
    return this.#context.keys.parkedEvent(this.#shard.number, this.#topic, event.key, position);
  }

  async #change(work: (sql: Sql) => Promise<void>): Promise<void> {
    await this.#database.transaction(work, { shard: this.#shard });
  }

  async #move(sql: Sql, step: Omit<Step, 'park'>): Promise<void> {
    const { position, starts, knownParked = Number.MAX_SAFE_INTEGER } = step;
    const { rowCount } = await sql.query(
      this.#hasRow
        ? `update kit_position set position = $4, starts = $5
  where service = $1 and topic = $2 and shard = $3 and position = $6
  and (select count(*) from kit_parked where service = $1 and topic = $2 and shard = $3) <= $7`
        : `insert into kit_position (service, topic, shard, position, starts)
  values ($1, $2, $3, $4, $5) on conflict do nothing`,
      [...this.#row, position, starts, ...(this.#hasRow ? [this.#position, knownParked] : [])],
    );
    if (rowCount === 0) throw changed();
  }

  /** Does nothing if the event is parked already, since an import may be repeated. */
  async #park(sql: Sql, parked: ParkedEvent): Promise<void> {
    const { position, event, attempts, due, error } = parked;
    await sql.query(
      `insert into kit_parked (service, topic, shard, position, key, body, attempts, due, error)
  values ($1, $2, $3, $4, $5, $6, $7, $8, $9) on conflict do nothing`,
      [...this.#row, position, storable(event.key), bodyOf(parked), attempts, due, error],
    );
  }
}

/** Returns the entries that are no copies of rows. */
function originalsOf(stored: ReadonlyMap<string, string>): ParkedEvent[] {
  const events = Array.from(stored.values(), (text) => JSON.parse(text) as ParkedCopy);
  return events.filter(({ waiting }) => waiting === undefined);
}

/** The table has no columns for the further fields. */
function bodyOf({ event, refusedBy }: ParkedEvent): string {
  return JSON.stringify({ refusedBy, ...event });
}

function parkedOf({ position, body, attempts, due, error }: ParkedRow): ParkedEvent {
  const { refusedBy, ...event } = JSON.parse(body) as StoredEvent & Pick<ParkedEvent, 'refusedBy'>;
  return {
    position: Number(position),
    event,
    refusedBy,
    attempts,
    due: due === null ? null : Number(due),
    error,
  };
}

function changed(): KvorumError {
  return new KvorumError('ERR_CAS_FAILED', 'the progress in the database has changed: loading it again');
}
