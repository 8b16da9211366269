/** Deletes old rows of the kit's tables, in small batches: other transactions wait only briefly. */
import { pause, type ClientEnvironment } from '../../base/environment.ts';
import { text } from '../../client/index.ts';
import { nameInCell } from '../cells/cell-place.ts';
import { formerOutboxes } from '../cells/late-rows.ts';
import type { Database } from '../database/types.ts';
import type { KitContext, ShardWork } from '../types.ts';
import { dateDone, deleteDone } from './done.ts';
import { deletePublished, noteDeletion } from './outbox.ts';

const DAY_MS = 86_400_000;
/** Default of `ServiceOptions.outboxRetention`: a day more than the default backups reach back. */
export const OUTBOX_RETENTION_MS = 4 * DAY_MS;
/** Time within which a repeated transaction gets the stored result, and a repeated run its end. */
export const DONE_RETENTION_MS = 30 * DAY_MS;
/** Interval at which old rows are deleted. */
export const CLEANING_MS = 60_000;
/** Takes SQLite a few milliseconds, during which the event loop stands still. */
const BATCH_ROWS = 500;
/** With BATCH_ROWS, this deletes up to 10,000 rows a second. */
const BATCH_PAUSE_MS = 50;

/** Works on the owner of the first shard. */
export class Cleaner implements ShardWork {
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #retentionMs: number;
  readonly #end = new AbortController();
  readonly #running: Promise<void>;

  /** `retentionMs`: time for which published rows stay. */
  constructor(context: KitContext, database: Database, retentionMs: number) {
    this.#context = context;
    this.#database = database;
    this.#retentionMs = retentionMs;
    this.#running = this.#run();
  }

  async stop(): Promise<void> {
    this.#end.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { cell, client, environment, keys, service } = this.#context;
    const { signal } = this.#end;
    for (;;) {
      await pause(environment, CLEANING_MS, signal);
      if (signal.aborted) return;
      const now = Math.floor(environment.wallNow());
      try {
        // Positions are times in microseconds. A row after `o` is not published, however old it is.
        const published = Number((await client.with(text).get(keys.published, { signal }))?.value ?? 0);
        const before = Math.min(published, (now - this.#retentionMs) * 1000);
        const outbox = nameInCell(service, cell);
        // First, so that a relay never misses a deletion.
        await noteDeletion(this.#database, outbox, before);
        await inBatches(environment, signal, (limit) => deletePublished(this.#database, outbox, before, limit));
        // The rest belongs to no cell.
        if (cell !== undefined && cell.index > 0) continue;
        for (const former of (await formerOutboxes(this.#database, service, cell)).names) {
          const old = (now - this.#retentionMs) * 1000;
          await inBatches(environment, signal, (limit) => deletePublished(this.#database, former, old, limit));
        }
        await inBatches(environment, signal, (limit) => dateDone(this.#database, service, now, limit));
        await inBatches(environment, signal, (limit) =>
          deleteDone(this.#database, service, now - DONE_RETENTION_MS, limit),
        );
      } catch (error) {
        // Old rows do no harm until the next attempt.
        if (!signal.aborted) this.#context.report(error, { part: 'deletion of old rows' });
      }
    }
  }
}

/** Repeats a statement that changes up to `limit` rows, until it changes fewer. */
export async function inBatches(
  environment: ClientEnvironment,
  signal: AbortSignal,
  batch: (limit: number) => Promise<number>,
): Promise<void> {
  while (!signal.aborted && (await batch(BATCH_ROWS)) === BATCH_ROWS) await pause(environment, BATCH_PAUSE_MS, signal);
}
