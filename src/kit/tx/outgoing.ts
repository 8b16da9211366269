/** OutgoingTransaction collects what a transaction publishes, starts, sends and invalidates. */
import { invalidOption, KvorumError } from '../../errors.ts';
import type { ActiveTracer } from '../../base/tracing.ts';
import { Cache } from '../cache/cache.ts';
import { currentContext, traceOf, type Trace } from '../calls/call-context.ts';
import { traceOfStart } from '../calls/spans.ts';
import { cellOfShard, nameInCell, type CellInSet } from '../cells/cell-place.ts';
import { hasEnded, OpenTransaction } from '../database/open-transaction.ts';
import type { Database, OrmSql, QueryResult, Sql } from '../database/types.ts';
import { checkInput, nameOfFlow, versionOfFlow } from '../flow-name.ts';
import { jsonText } from '../../base/stored-json.ts';
import { checkPart, shardOf } from '../keys.ts';
import { refuseCustomCodec } from '../text-client.ts';
import { outgoingEvent, type EventType } from '../topic/topic.ts';
import type { StoredEvent } from '../types.ts';
import { SavepointMarks } from './savepoint-marks.ts';
import type { FlowItem, InvalidationItem, StartableFlow, Transaction } from './types.ts';

/** Largest input of a run, data of a message and list of invalidated keys, as JSON. */
const MAX_FLOW_ITEM_BYTES = 512 * 1024;
/**
 * Rows of one insert statement. SQLite looks up each parameter by its name, so long statements take
 * it more time for each row.
 */
const MAX_ROWS = { postgres: 100, sqlite: 8 } as const;

export interface Envelope {
  readonly service: string;
  /** Absent for a service on one cluster. */
  readonly cell?: CellInSet | undefined;
  readonly dialect: Database['dialect'];
  /** Time of the transaction, in milliseconds since 1970. */
  readonly at: number;
  /** That time by the clock of the cluster. Without it, the relay dates the starts. */
  readonly acceptedAt?: number | undefined;
  readonly trace: Trace;
  readonly tracer?: ActiveTracer | undefined;
  readonly hasCustomCodec?: boolean | undefined;
}

/** New row of kit_outbox: topic, shard, body. */
export type OutgoingRow = readonly [topic: string | null, shard: number, body: string];

/** Gets the rows that a transaction has added to the outbox. */
export type OnOutgoing = (rows: readonly OutgoingRow[]) => void;

export class OutgoingTransaction implements Transaction {
  readonly #sql: Sql;
  readonly #envelope: Envelope;
  readonly #rows: OutgoingRow[] = [];
  readonly #marks: SavepointMarks;
  /** Keys by cache; null for all keys. They outlast a rollback: a cache just loads them again. */
  readonly #invalidated = new Map<Cache<unknown>, Set<string> | null>();
  #isWritten = false;
  /** Transaction of the ORM. */
  #db: unknown;

  constructor(sql: Sql, envelope: Envelope) {
    this.#sql = sql;
    this.#envelope = envelope;
    this.#marks = new SavepointMarks(sql, envelope.dialect);
  }

  /** Whether a transaction may have a savepoint, to which further statements could return. */
  static hasSavepoints(tx: Transaction): boolean {
    return #marks in tx && tx.#marks.isUsed;
  }

  /** Returns the way into a transaction for the kit's own statements. */
  static ownSql(tx: Sql): Sql {
    return #sql in tx ? tx.#sql : tx;
  }

  /** Calls the function of the user, and waits for the statements that it has not awaited. */
  async call<T>(work: (tx: Transaction) => T | Promise<T>, { withOrm }: Database): Promise<T> {
    const settled = async (db: unknown): Promise<T> => {
      this.#db = db;
      const result = await work(this);
      await OpenTransaction.settle();
      return result;
    };
    if (withOrm === undefined) return await settled(undefined);
    const sql: OrmSql = {
      query: (text, values, config?: object) => this.#marks.query(text, values, this.#rows.length, config),
    };
    return await withOrm(sql, settled);
  }

  get db(): unknown {
    if (this.#db !== undefined) return this.#db;
    throw invalidOption('tx.db', 'needs an ORM: give the service postgres(sharedPool(pool), { orm })');
  }

  query<Row = Record<string, unknown>>(text: string, values?: readonly unknown[]): Promise<QueryResult<Row>> {
    return this.#marks.query<Row>(text, values, this.#rows.length);
  }

  publish<Input>(event: EventType<Input, unknown>, data: NoInfer<Input>): void {
    this.#push(eventRow(event, data, { at: this.#envelope.at, trace: this.#trace }));
  }

  start<Input>(flow: StartableFlow<Input>, id: string, input: Input): void {
    const name = nameOfFlow(flow, this.#envelope.service);
    checkInput(flow, input, id);
    const { acceptedAt } = this.#envelope;
    this.#add({
      type: 'start',
      flow: name,
      id: checkPart('id', id),
      input,
      startVersion: versionOfFlow(flow),
      acceptedAt,
    });
  }

  send(flow: StartableFlow<unknown>, id: string, message: string, data: unknown = null): void {
    checkPart('message', message);
    this.#add({
      type: 'message',
      flow: nameOfFlow(flow, this.#envelope.service),
      id: checkPart('id', id),
      message,
      data,
    });
  }

  invalidate(cache: Cache<unknown>, key?: string): void {
    const { service } = this.#envelope;
    if (!(cache instanceof Cache) || cache.service !== service) {
      throw invalidOption(
        'cache',
        `must be a cache of the service ${JSON.stringify(service)}: service.cache returns it`,
      );
    }
    if (key !== undefined && typeof key !== 'string') throw invalidOption('key', `must be a string, not ${typeof key}`);
    if (this.#isWritten) throw hasEnded();
    const keys = this.#invalidated.get(cache);
    if (key === undefined) this.#invalidated.set(cache, null);
    else if (keys === undefined) this.#invalidated.set(cache, new Set([key]));
    else keys?.add(key);
  }

  /** Removes the keys from the caches of this process. Called after the commit. */
  committed(): void {
    for (const [cache, keys] of this.#invalidated) for (const key of keys ?? [null]) cache.forget(key);
  }

  /** Writes the rows of the outbox. Must be the last statement of the transaction. */
  async write(): Promise<readonly OutgoingRow[]> {
    this.#isWritten = true;
    const items = this.#marks.isUsed ? await this.#marks.remaining(this.#rows) : this.#rows;
    const rows = [...items, ...Array.from(this.#invalidated, invalidationRow)];
    await insertRows(this.#sql, this.#envelope, rows);
    return rows;
  }

  /** A transaction may process several events, each with a trace of its own. */
  get #trace(): Trace {
    const context = currentContext();
    return context.trace === undefined ? this.#envelope.trace : context;
  }

  #add(item: FlowItem): void {
    refuseCustomCodec(this.#envelope);
    const needsSpan = item.type === 'start' && this.#trace.trace === undefined;
    const trace = needsSpan ? traceOfStart(this.#envelope.tracer, item.flow, item.id) : traceOf(this.#trace);
    const what = item.type === 'start' ? `the input of ${item.flow}` : `the data of ${item.message}`;
    const body = jsonText(what, { ...item, ...trace });
    checkItemSize(what, body);
    this.#push([null, shardOf(item.id), body]);
  }

  #push(row: OutgoingRow): void {
    if (this.#isWritten) throw hasEnded();
    this.#rows.push(row);
  }
}

/** Throws ERR_TOO_LARGE for the JSON of a start or message that exceeds the limit. */
export function checkItemSize(what: string, json: string): void {
  const bytes = Buffer.byteLength(json);
  if (bytes <= MAX_FLOW_ITEM_BYTES) return;
  throw new KvorumError('ERR_TOO_LARGE', `${what} has ${bytes} bytes; the limit is ${MAX_FLOW_ITEM_BYTES}`, {
    details: { limit: MAX_FLOW_ITEM_BYTES },
  });
}

/** Validates an event, and returns its row. */
export function eventRow<Input>(
  event: EventType<Input, unknown>,
  data: NoInfer<Input>,
  { at, trace: { trace, traceState } }: Pick<Envelope, 'at' | 'trace'>,
): OutgoingRow {
  const { topic, event: name, key, data: valid, latest } = outgoingEvent(event, data);
  const stored: StoredEvent = { event: name, key, data: valid, at, trace, traceState, latest };
  return [topic, shardOf(key), JSON.stringify(stored)];
}

/** Adds rows to the outbox, in their order. On cells, each row goes to the cell of its shard. */
export async function insertRows(
  sql: Sql,
  { service, cell, dialect, at }: Omit<Envelope, 'trace'>,
  rows: readonly OutgoingRow[],
): Promise<void> {
  if (cell !== undefined) {
    const { count } = cell;
    for (let index = 0; index < count; index++) {
      const ofCell = rows.filter(([, shard]) => cellOfShard(shard, count) === index);
      await insertRows(sql, { service: nameInCell(service, { index, count }), dialect, at }, ofCell);
    }
    return;
  }
  for (let i = 0; i < rows.length; i += MAX_ROWS[dialect]) {
    const part = rows.slice(i, i + MAX_ROWS[dialect]);
    const places = part.map((_, j) => `($1, $2, $${3 * j + 3}, $${3 * j + 4}, $${3 * j + 5})`).join(', ');
    await sql.query(`insert into kit_outbox (service, at, topic, shard, body) values ${places}`, [
      service,
      at,
      ...part.flat(),
    ]);
  }
}

function invalidationRow([{ name: cache }, keys]: readonly [Cache<unknown>, ReadonlySet<string> | null]): OutgoingRow {
  const item: InvalidationItem = { type: 'invalidation', cache, keys: keys === null ? null : [...keys] };
  const body = JSON.stringify(item);
  const isTooLong = Buffer.byteLength(body) > MAX_FLOW_ITEM_BYTES;
  return [null, shardOf(cache), isTooLong ? JSON.stringify({ ...item, keys: null }) : body];
}
