/**
 * OutboxImport moves the events of the cluster's outbox to the table kit_outbox. The service had no
 * database when it accepted them.
 */
import { Backoff } from '../../base/backoff.ts';
import { pause, sleep } from '../../base/environment.ts';
import type { Shard } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import type { Database } from '../database/types.ts';
import { floorOf } from '../read-floor.ts';
import { ClusterOutbox } from '../topic/publisher/cluster-outbox.ts';
import type { KitContext, ShardWork } from '../types.ts';
import { doneKey, insertDone } from './done.ts';
import type { OutboxRow } from './outbox.ts';
import { insertRows, type OutgoingRow } from './outgoing.ts';

/** Interval at which `waitForImport` looks for old events. */
const LOOK_MS = 20;
/** Old events may wait for longer, for example because their topic is full. */
const MAX_WAIT_MS = 5000;

/** Works on the owner of shard 0. */
export class OutboxImport implements ShardWork {
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #shard: Shard;
  readonly #onRows: () => void;
  readonly #source: ClusterOutbox;
  readonly #end = new AbortController();
  readonly #running: Promise<void>;
  #wake: (() => void) | null = null;

  /** `onRows` is called when there are new rows in kit_outbox. */
  constructor(context: KitContext, database: Database, shard: Shard, onRows: () => void) {
    this.#context = context;
    this.#database = database;
    this.#shard = shard;
    this.#onRows = onRows;
    this.#source = new ClusterOutbox(context, shard);
    this.#source.onRows = () => this.#wake?.();
    this.#running = this.#run();
  }

  async stop(): Promise<void> {
    this.#end.abort();
    this.#wake?.();
    await Promise.all([this.#running, this.#source.stop()]);
  }

  async #run(): Promise<void> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment);
    while (!this.#end.signal.aborted && !this.#shard.signal.aborted) {
      try {
        const woken = new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
        const rows = await this.#source.newRows();
        if (rows.length > 0) await this.#move(rows);
        else if (!this.#end.signal.aborted) await woken;
        backoff.reset();
      } catch (error) {
        // The relay gives the shard up.
        if (KvorumError.is(error, 'ERR_SHARD_LOST') || this.#end.signal.aborted) return;
        this.#context.report(error, { part: 'outbox' });
        // All rows are read again.
        await this.#source.lastPosition();
        await pause(environment, backoff.next(), this.#end.signal);
      }
    }
  }

  async #move(rows: readonly OutboxRow[]): Promise<void> {
    const { cell, client, environment, service } = this.#context;
    const removals = this.#source.removals(rows);
    const at = Math.floor(environment.wallNow());
    await this.#database.transaction(
      async (sql) => {
        const added: OutgoingRow[] = [];
        for (const [i, { topic, shard, body }] of rows.entries()) {
          // An earlier owner may have died before it deleted the key.
          const key = doneKey(service, 'outbox', String((removals[i] as { readonly key: unknown }).key));
          if ((await insertDone(sql, key, at)) === null) added.push([topic, shard, body]);
        }
        await insertRows(sql, { service, cell, dialect: this.#database.dialect, at }, added);
      },
      { shard: this.#shard },
    );
    this.#onRows();
    await floorOf(this.#shard).track(client.txn({ then: removals }));
  }
}

/**
 * Waits until the events that instances without a database have accepted before are in kit_outbox.
 * So later events of their keys do not overtake them.
 */
export async function waitForImport({ client, environment, keys }: KitContext): Promise<void> {
  const end = environment.now() + MAX_WAIT_MS;
  let start: number | null = null;
  while (environment.now() < end) {
    const { revision, entries } = await client.keys({ prefix: keys.outbox, limit: 1 });
    start ??= revision;
    const [oldest] = entries;
    if (oldest === undefined || oldest.createRevision > start) return;
    await sleep(environment, LOOK_MS);
  }
}
