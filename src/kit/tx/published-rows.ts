/**
 * PublishedRows lists the last published rows of the outbox in the cluster, in the commit that
 * publishes them. A database that fails over may lack its last commits. The list then shows:
 *
 * - rows that have lost only their position. They get it back, and are not published twice.
 * - rows that are lost with their transaction, but have taken effect. Each of them is reported.
 */
import { crc32 } from 'node:zlib';

import { delRange, json, put, text, type Operation, type Shard } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { nameInCell } from '../cells/cell-place.ts';
import type { Database, Sql } from '../database/types.ts';
import { sortable } from '../keys.ts';
import type { KitContext } from '../types.ts';
import { lastPosition, outboxById, timeOf, type Outbox, type OutboxRow } from './outbox.ts';
import type { InvalidationItem } from './types.ts';

/** The list covers 5 minutes before the newest row. Positions are times in microseconds. */
const KEPT_POSITIONS = 300_000_000;
/** Size of the list at a high rate of rows, since each node has it in memory. */
const MAX_BYTES = 8 * 1024 * 1024;
/** Memory that a node needs for an entry, beside its value. */
const ENTRY_BYTES = 300;
/** Old entries are deleted together, for 5 s of positions. */
const DELETION_STEP = 5_000_000;
/**
 * Size of old entries that are deleted sooner: about 40 entries, since the events of the same
 * commit wait for the deletion. Also, positions ahead of the clock hardly grow.
 */
const DELETION_BYTES = 16 * 1024;
/** Lost rows that are reported one by one. More are lost only with a whole database. */
const MAX_REPORTS = 10_000;
/** Ids in a statement. */
const MAX_IDS = 500;
/** Begins the data of a row. The fields before it name the row. */
const DATA = /,"(?:data|input|keys)":/u;
/** Row without an effect. */
const PLACEHOLDER: InvalidationItem = { type: 'invalidation', cache: 'kit', keys: [] };

/** `name`: of the event, or what the row does to a run. Null for an invalidation. */
type ListedRow = readonly [
  /** Distance from the position of the entry. */
  offset: number,
  id: number,
  checksum: number,
  topic: string | null,
  name: string | null,
  key: string | null,
];

/** Value of an entry. Its key has the position of its last row. */
interface ListEntry {
  /** Position of the entry before. */
  readonly after: number;
  readonly rows: readonly ListedRow[];
}

interface PublishedRow extends Pick<OutboxRow, 'id' | 'position' | 'topic'> {
  readonly checksum: number;
  readonly name: string | null;
  readonly key: string | null;
}

export class PublishedRows {
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #outbox: Outbox;
  readonly #prefix: string;
  /** See `nameInCell`. */
  readonly #service: string;
  /** Entries of this relay that are kept, the oldest first. */
  readonly #entries: { readonly position: number; readonly bytes: number }[] = [];
  #bytes = 0;
  /** Size of the entries that wait for their deletion. */
  #oldBytes = 0;
  /** Entries before this position are deleted. */
  #deleted = 0;

  constructor(context: KitContext, database: Database, outbox: Outbox) {
    this.#context = context;
    this.#database = database;
    this.#outbox = outbox;
    this.#service = nameInCell(context.service, context.cell);
    this.#prefix = context.keys.publishedRows;
  }

  /** Returns the operations that list the rows of a commit. `after`: position before the rows. */
  operations(rows: readonly OutboxRow[], after: number): Operation[] {
    const last = rows.at(-1)!.position;
    const listed = rows.map((row): ListedRow => [
      last - row.position,
      row.id,
      crc32(row.body),
      row.topic,
      ...nameOf(row),
    ]);
    const value = JSON.stringify({ after, rows: listed } satisfies ListEntry);
    const operations: Operation[] = [put(this.#prefix + sortable(last), value)];
    const end = Math.min(last, this.#makeRoom(last, value.length + ENTRY_BYTES));
    if (end - this.#deleted < DELETION_STEP && this.#oldBytes < DELETION_BYTES) return operations;
    this.#deleted = end;
    this.#oldBytes = 0;
    return [...operations, delRange(this.#prefix, this.#prefix + sortable(end))];
  }

  /** Counts a new entry. Returns the position of the oldest entry to keep. */
  #makeRoom(position: number, bytes: number): number {
    this.#entries.push({ position, bytes });
    this.#bytes += bytes;
    const oldest = position - KEPT_POSITIONS;
    const before = this.#bytes;
    while (this.#bytes > MAX_BYTES || this.#entries[0]!.position < oldest) this.#bytes -= this.#entries.shift()!.bytes;
    this.#oldBytes += before - this.#bytes;
    return this.#bytes < before ? this.#entries[0]!.position : oldest;
  }

  /** The database has committed a position. If it loses that, no further rows get positions. */
  expect(position: number): void {
    this.#outbox.expectedPosition = Math.max(this.#outbox.expectedPosition, position);
  }

  /** Compares the outbox with the position up to which the cluster has its rows, and repairs it. */
  async repair(published: number, shard: Shard): Promise<void> {
    this.#outbox.expectedPosition = await this.#repair(published, shard);
  }

  /** Resolves with the highest position up to `published` that the outbox has afterwards. */
  async #repair(published: number, shard: Shard): Promise<number> {
    const { client, keys } = this.#context;
    const present = await lastPosition(this.#database, this.#service, published);
    if (present === published) return present;
    const kept = Math.max(present, await this.#outbox.deletedPosition());
    if (kept >= published) return present;
    const { rows, listedAfter } = await this.#read(kept, published, shard.signal);
    // The service has had no database so far.
    if (rows.length === 0 && kept === 0) return present;
    const entry = await client.with(text).get(keys.publishedWithoutDatabase, { signal: shard.signal });
    // An instance without a database has published since. Its events never had rows.
    const hasGap = listedAfter > kept && Number(entry?.value ?? 0) <= kept;
    const repaired = await this.#database.transaction(
      async (sql) => {
        const found = await this.#restore(sql, rows, published);
        // Before the commit: a crash may repeat the reports, but must not lose them.
        if (hasGap) this.#reportPeriod(kept, listedAfter);
        this.#reportLost(rows.filter((row) => !found.has(row) && row.name !== null));
        if (![...found].some(({ position }) => position === published)) await this.#fill(sql, published);
        return found.size;
      },
      { shard },
    );
    this.#context.metrics.lostCommits.inc({ result: 'repaired' }, repaired);
    return published;
  }

  /** Reads the rows after a position. The list has all rows after `listedAfter`. */
  async #read(
    after: number,
    published: number,
    signal: AbortSignal,
  ): Promise<{ readonly rows: readonly PublishedRow[]; readonly listedAfter: number }> {
    const range = { start: this.#prefix + sortable(after + 1), end: this.#prefix + sortable(published + 1), signal };
    const rows: PublishedRow[] = [];
    let listedAfter = after;
    let last = after;
    for await (const { key: name, value } of this.#context.client.with(json<ListEntry>()).entries(range)) {
      // Older entries are deleted, and earlier releases write none.
      if (value.after > last) listedAfter = value.after;
      last = Number(name.slice(this.#prefix.length));
      for (const [offset, id, checksum, topic, event, key] of value.rows) {
        if (last - offset > after) rows.push({ position: last - offset, id, checksum, topic, name: event, key });
      }
    }
    return { rows, listedAfter: last < published ? published : listedAfter };
  }

  /** Gives the rows their positions back, and returns the rows that the outbox has. */
  async #restore(sql: Sql, rows: readonly PublishedRow[], published: number): Promise<Set<PublishedRow>> {
    const service = this.#service;
    const found = new Set<PublishedRow>();
    for (let i = 0; i < rows.length; i += MAX_IDS) {
      const part = rows.slice(i, i + MAX_IDS);
      // A start that waits has no service: see held-starts.ts.
      const stored = await sql.query<{ readonly id: unknown; readonly body: string }>(
        `select id, body from ${outboxById(this.#database)} where (service = $1 or (service = '' and topic = $1))
  and (position <= 0 or position > $2) and id in (${part.map((_, j) => `$${j + 3}`).join(', ')})`,
        [service, published, ...part.map(({ id }) => id)],
      );
      // The database may have given the id of a lost row to a new row.
      const checksums = new Map(stored.rows.map(({ id, body }) => [Number(id), crc32(body)]));
      for (const row of part.filter(({ id, checksum }) => checksums.get(id) === checksum)) {
        const values = [row.id, service, row.topic, row.position];
        await sql.query('update kit_outbox set service = $2, topic = $3, position = $4 where id = $1', values);
        found.add(row);
      }
    }
    return found;
  }

  /** Adds a row at the published position, so that the next comparison finds no difference. */
  async #fill(sql: Sql, position: number): Promise<void> {
    await sql.query('insert into kit_outbox (service, position, shard, body, at) values ($1, $2, 0, $3, $4)', [
      this.#service,
      position,
      JSON.stringify(PLACEHOLDER),
      Math.floor(position / 1000),
    ]);
  }

  #reportLost(rows: readonly PublishedRow[]): void {
    const { service } = this.#context;
    for (const { position, topic, name, key } of rows.slice(0, MAX_REPORTS)) {
      const what = topic === null ? `the ${name}` : `the event ${topic}.${name}`;
      const message =
        `the database of ${service} has lost the transaction of ${what} with the key ${JSON.stringify(key)}, which ` +
        `was published at ${timeOf(position)}: restore its changes, or undo its effects`;
      this.#report(message, { topic, name, key, id: String(position) }, key!);
    }
    if (rows.length > MAX_REPORTS) this.#reportPeriod(rows[MAX_REPORTS - 1]!.position, rows.at(-1)!.position);
  }

  #reportPeriod(after: number, last: number): void {
    const period = after === 0 ? `up to ${timeOf(last)}` : `between ${timeOf(after)} and ${timeOf(last)}`;
    const message =
      `the database of ${this.#context.service} has lost commits: events, starts and messages ${period} may lack ` +
      'their transactions, or take effect twice. Compare the database with those of the subscribers';
    this.#report(message, { after, last });
  }

  #report(message: string, details: Record<string, unknown>, key?: string): void {
    this.#context.metrics.lostCommits.inc({ result: 'unrepaired' });
    this.#context.report(new KvorumError('ERR_COMMIT_LOST', message, { details }), { part: 'relay', key });
  }
}

/** Returns the name and the key of a row, without parsing its data. */
function nameOf({ body }: OutboxRow): [name: string | null, key: string | null] {
  const end = body.search(DATA);
  const head = JSON.parse(end < 0 ? body : `${body.slice(0, end)}}`) as Readonly<Record<string, string>>;
  const { type, event, key, flow, id, message } = head;
  if (type === 'invalidation') return [null, null];
  if (type === 'start') return [`start of ${flow}`, id!];
  return type === 'message' ? [`message ${message} to ${flow}`, id!] : [event!, key!];
}
