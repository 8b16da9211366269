/**
 * EventBatches stores events that are published alone. All events that wait for the database at the
 * same time share a transaction.
 */
import { currentContext } from '../calls/call-context.ts';
import { OpenTransaction } from '../database/open-transaction.ts';
import type { Database } from '../database/types.ts';
import type { EventType } from '../topic/topic.ts';
import type { KitContext } from '../types.ts';
import { eventRow, insertRows, type OnOutgoing, type OutgoingRow } from './outgoing.ts';

/** Events of a transaction. An event has up to 64 KiB. */
const MAX_EVENTS = 100;

interface Batch {
  readonly rows: OutgoingRow[];
  /** Settles with the transaction. */
  stored: Promise<void>;
}

export class EventBatches {
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #onOutgoing: OnOutgoing;
  /** Batch whose transaction has not begun. */
  #open: Batch | null = null;

  /** `onOutgoing`: see `Transactions`. */
  constructor(context: KitContext, database: Database, onOutgoing: OnOutgoing) {
    this.#context = context;
    this.#database = database;
    this.#onOutgoing = onOutgoing;
  }

  /** Resolves when the event is stored. */
  async publish<Input>(event: EventType<Input, unknown>, data: NoInfer<Input>): Promise<void> {
    // The batch may belong to a caller outside of the transaction.
    OpenTransaction.refuseNested(this.#database);
    const at = Math.floor(this.#context.environment.wallNow());
    const row = eventRow(event, data, { at, trace: currentContext() });
    let batch = this.#open;
    if (batch === null) {
      batch = { rows: [row], stored: Promise.resolve() };
      this.#open = batch;
      batch.stored = this.#store(batch);
    } else {
      batch.rows.push(row);
    }
    if (batch.rows.length >= MAX_EVENTS) this.close(batch);
    await batch.stored;
  }

  /** Later events get another transaction. */
  close(batch: Batch | null = this.#open): void {
    if (this.#open === batch) this.#open = null;
  }

  async #store(batch: Batch): Promise<void> {
    const { dialect } = this.#database;
    const { service, cell, environment } = this.#context;
    try {
      await this.#database.transaction(async (sql) => {
        this.close(batch);
        await insertRows(sql, { service, cell, dialect, at: Math.floor(environment.wallNow()) }, batch.rows);
        // On SQLite, the relay can give positions to the rows in the same commit.
        if (dialect === 'sqlite') this.#onOutgoing(batch.rows);
      });
    } finally {
      // The transaction may have failed before it began.
      this.close(batch);
    }
    if (dialect !== 'sqlite') this.#onOutgoing(batch.rows);
  }
}
