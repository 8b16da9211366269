/**
 * Rows of the user's database as the place of a value, behind the fence of their shard.
 *
 * A row has no revision, and other code may write it. So `load`, the changes and `save` run in one
 * transaction, whose write PostgreSQL refuses if another writer has come between.
 *
 * On SQLite, all code shares one connection, and would join a transaction that awaits anything. So
 * the changes run before it, and the transaction saves only if a second `load` gives the same row.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { encoded, json, type Codec } from '../codec.ts';
import { isSqlite } from '../fence/sql-drivers.ts';
import { withLockRuntime } from '../locks/lock-loader.ts';
import type { Ownership } from '../shards/ownership.ts';
import type { Changes, StoredValue, ValuePlace, WriteResult } from './change.ts';
import type { EntitiesInDatabase } from './entity-types.ts';
import { isSame } from './json-values.ts';
import { rowToSave } from './saved-row.ts';

const JSON_CODEC = json();
/** A connection that a failover has left silent would block its id until TCP gives up. */
const SILENCE_MS = 30_000;
/** SQLSTATEs of a serialization failure and of a deadlock. */
const CONFLICT = /^40(?:001|P01)$/u;
/** SQLSTATE of a unique violation. A plain `insert` gets it if another writer has made the row. */
const DUPLICATE = /^23505$/u;

export class RowPlace implements ValuePlace {
  readonly store: EntitiesInDatabase<unknown, unknown>;
  readonly #environment: ClientEnvironment;
  readonly #codec: Codec<unknown, never>;
  readonly #id: string;
  readonly #shard: Ownership;

  constructor(
    environment: ClientEnvironment,
    table: EntitiesInDatabase<unknown, unknown>,
    codec: Codec<unknown, never>,
    id: string,
    shard: Ownership,
  ) {
    this.store = table;
    this.#environment = environment;
    this.#codec = codec;
    this.#id = id;
    this.#shard = shard;
  }

  async read(): Promise<StoredValue> {
    return await storedOf(await this.#load());
  }

  async write(changes: Changes): Promise<WriteResult> {
    const [{ store }, id] = [this, this.#id];
    const state = { isSaving: false, isNew: false };
    /** Calls the changes. Gives the function that saves, or the result if nothing has changed. */
    const prepare = async (loaded: unknown): Promise<WriteResult | ((connection: unknown) => unknown)> => {
      const read = await storedOf(loaded);
      // The callers have got their errors if the database was silent for too long.
      this.#checkTrust();
      const next = await changes.apply(read);
      if (next?.isChanged !== true) return { read };
      Object.assign(state, { isSaving: true, isNew: read.bytes === null });
      const row = next.bytes && (await rowToSave(this.#codec, id, loaded, next.bytes));
      const written = await storedOf(row);
      return (connection) => andThen(store.save(connection, id, row), () => ({ written }));
    };
    try {
      if (!isSqlite(store.db)) {
        return await this.#fenced(async (connection) => {
          const save = await prepare(await store.load(connection, id));
          return typeof save === 'function' ? save(connection) : save;
        }, true);
      }
      const loaded = await this.#load();
      const save = await prepare(loaded);
      if (typeof save !== 'function') return save;
      return await this.#fenced((connection) =>
        andThen(store.load(connection, id), (again) =>
          isSame(again ?? null, loaded ?? null) ? save(connection) : { conflict: null },
        ),
      );
    } catch (error) {
      // The fence distrusts the shard after each commit whose outcome it does not know.
      const isCertain = !this.#shard.isDistrusted;
      if (isCertain && hasCode(error, CONFLICT)) return { conflict: null };
      if (!state.isSaving || KvorumError.is(error, 'ERR_SHARD_LOST')) throw error;
      if (isCertain) {
        const isInserted = state.isNew && hasCode(error, DUPLICATE) && (await this.read()).bytes !== null;
        return isInserted ? { conflict: null } : { refusal: error };
      }
      const message = `the database may have stored ${JSON.stringify(this.#id)}: ${messageOf(error)}`;
      throw new KvorumError('ERR_UNAVAILABLE', message, { outcome: 'unknown', cause: error });
    }
  }

  #load(): Promise<unknown> {
    return this.#fenced((connection) => this.store.load(connection, this.#id));
  }

  /** A commit without an answer may still be under way. Only a new claim waits for it. */
  #checkTrust(): void {
    if (!this.#shard.isDistrusted) return;
    throw new KvorumError(
      'ERR_SHARD_LOST',
      `shard ${this.#shard.number} is being loaded again after a failure of the database`,
    );
  }

  async #fenced<T>(work: (connection: unknown) => unknown, detectsWriters = false): Promise<T> {
    this.#checkTrust();
    const silence = Promise.withResolvers<never>();
    const cancel = this.#environment.after(SILENCE_MS, () => {
      this.#shard.distrust();
      this.#shard.release();
      const message = `the database has not answered for ${JSON.stringify(this.#id)} within ${SILENCE_MS} ms`;
      silence.reject(new KvorumError('ERR_TIMEOUT', message, { outcome: 'unknown' }));
    });
    const result = withLockRuntime(({ runFenced }) => runFenced(this.store.db, this.#shard, work, detectsWriters));
    return (await Promise.race([result, silence.promise]).finally(cancel)) as T;
  }
}

/** Like `then`, but calls `next` at once for a value that is no promise. */
function andThen(value: unknown, next: (value: unknown) => unknown): unknown {
  const isPromise = typeof (value as PromiseLike<unknown> | null)?.then === 'function';
  return isPromise ? Promise.resolve(value).then(next) : next(value);
}

async function storedOf(row: unknown): Promise<StoredValue> {
  return { bytes: row === null || row === undefined ? null : ((await encoded(JSON_CODEC, row)) as Uint8Array) };
}

/** An ORM may wrap the error of the driver. */
function hasCode(error: unknown, codes: RegExp): boolean {
  const causes = [error, (error as Error | null)?.cause] as readonly ({ readonly code?: unknown } | undefined)[];
  return causes.some((cause) => codes.test(String(cause?.code)));
}
