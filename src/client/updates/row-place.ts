/**
 * Rows of the user's database as the place of a value, behind the fence of their shard.
 *
 * A row has no revision, and other code may write it. So `load`, the changes and `save` run in one
 * transaction, whose write PostgreSQL refuses if another writer has come between.
 *
 * On SQLite, all code shares one connection, and would join a transaction that awaits anything. So
 * the changes run before it, and the transaction saves only if a second `load` gives the same row.
 *
 * With `soleWriter`, the changes get the value in memory, and the transaction only saves.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { warn } from '../../base/warning.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { encoded, json, type Codec } from '../codec.ts';
import { runFenced } from '../fence/fenced-transaction.ts';
import { isSqlite } from '../fence/sql-drivers.ts';
import type { Ownership } from '../shards/ownership.ts';
import type { Changes, StoredValue, ValuePlace, WriteResult } from './change.ts';
import type { EntitiesInDatabase } from './entity-types.ts';
import { comparableText, fieldOf, isPlainData, isSame } from './json-values.ts';
import { rowToSave } from './saved-row.ts';

const JSON_CODEC = json();
/** A connection that a failover has left silent would block its id until TCP gives up. */
const SILENCE_MS = 30_000;
/** SQLSTATEs of a serialization failure and of a deadlock. */
const CONFLICT = /^40(?:001|P01)$/u;
const SERIALIZATION_FAILURE = /^40001$/u;
/** SQLSTATE of a unique violation. A plain `insert` gets it if another writer has made the row. */
const DUPLICATE = /^23505$/u;
/** Conflicts of one commit that cause the warning. An occasional other writer causes fewer. */
const MANY_CONFLICTS = 5;

let hasWarned = false;

interface Loaded {
  readonly row: unknown;
  /** Of each statement that `load` has sent on its connection, before `load` could change them. */
  readonly results: readonly Rows[];
}

interface Rows {
  /** `missing`: SQLite's `get` has found no row. */
  readonly kind: 'some' | 'empty' | 'missing';
  /** A shallow copy. Only SQLite compares rows, and those of an iterator are unknown. */
  readonly copy: unknown[] | null;
}

/** Calls `save`. */
type Save = (connection: unknown) => unknown;

/** Makes the call of `save`. `mayBeOutput` is false if SQLite cannot bind the schema's output. */
type SaveOf = (mayBeOutput: boolean) => Promise<Save>;

export class RowPlace implements ValuePlace {
  readonly store: EntitiesInDatabase<unknown, unknown>;
  readonly #environment: ClientEnvironment;
  readonly #codec: Codec<unknown, never>;
  readonly #id: string;
  readonly #shard: Ownership;
  /** Rows of the statements of the running `load`. */
  #results: Rows[] | null = null;
  #conflicts = 0;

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
    return await this.#storedOf(await this.#loadAlone());
  }

  async write(changes: Changes, guess: StoredValue | null): Promise<WriteResult> {
    const [{ store }, id] = [this, this.#id];
    const state = { isSaving: false, isNew: false };
    /** Calls the changes. Gives null if nothing has to be saved. */
    const prepare = async (before: StoredValue, loaded: unknown): Promise<SaveOf | null> => {
      // The callers have got their errors if the database was silent for too long.
      this.#checkTrust();
      const next = await changes.apply(before);
      if (!next || !(next.isChanged || before.isFallback === true)) return null;
      Object.assign(state, { isSaving: true, isNew: !exists(before) });
      return async (mayBeOutput) => {
        const row = next.bytes && (await rowToSave(this.#codec, id, loaded, next.bytes, mayBeOutput));
        const written = await this.#storedOf({ row, results: [] });
        return (connection) => andThen(store.save(connection, id, row), () => ({ written }));
      };
    };
    try {
      if (store.soleWriter === true) {
        const before = guess ?? (await this.read());
        const saveOf = await prepare(before, before.row ?? (before.bytes && JSON_CODEC.decode(before.bytes)));
        // Only the fence shows that no next owner has written.
        return await (saveOf === null ? this.#fenced(() => ({ confirmed: before })) : this.#save(saveOf));
      }
      if (!isSqlite(store.db)) {
        return await this.#fenced(async (connection) => {
          const loaded = (await this.#load(connection, (each) => each)) as Loaded;
          const read = await this.#storedOf(loaded);
          const saveOf = await prepare(read, loaded.row);
          return saveOf === null ? { read } : (await saveOf(true))(connection);
        }, true);
      }
      const loaded = await this.#loadAlone();
      const read = await this.#storedOf(loaded);
      const saveOf = await prepare(read, loaded.row);
      if (saveOf === null) return { read };
      return await this.#save(async (mayBeOutput) => this.#ifUnchanged(loaded, await saveOf(mayBeOutput)));
    } catch (error) {
      // The fence distrusts the shard after each commit whose outcome it does not know.
      const isCertain = !this.#shard.isDistrusted;
      if (isCertain && hasCode(error, CONFLICT)) return this.#conflict(error);
      if (!state.isSaving || KvorumError.is(error, 'ERR_SHARD_LOST')) throw error;
      if (isCertain) {
        const isInserted = state.isNew && hasCode(error, DUPLICATE) && exists(await this.read());
        return isInserted ? { conflict: null } : { refusal: error };
      }
      const message = `the database may have stored ${JSON.stringify(this.#id)}: ${messageOf(error)}`;
      throw new KvorumError('ERR_UNAVAILABLE', message, { outcome: 'unknown', cause: error });
    }
  }

  /** Saves in a transaction of its own. SQLite cannot bind each output of a schema. */
  async #save(saveOf: SaveOf): Promise<WriteResult> {
    try {
      return await this.#fenced(await saveOf(true));
    } catch (error) {
      if (!isSqlite(this.store.db) || !isBindError(error)) throw error;
      try {
        return await this.#fenced(await saveOf(false));
      } catch (again) {
        // This `save` needs the output of the schema, so the first error names its mistake.
        throw causesOf(again).some((cause) => cause?.name === 'TypeError') ? error : again;
      }
    }
  }

  /**
   * Returns `save` behind a second `load`. If that makes another value, a third
   * `load` in the same transaction shows which parts are not stored, such as a random token.
   */
  #ifUnchanged(first: Loaded, save: Save): Save {
    return (connection) =>
      this.#load(connection, (second) => {
        if (isSame(first.row, second.row)) return save(connection);
        return this.#load(connection, (third) => {
          const [one, two, three] = [first, second, third].map(({ results }): unknown =>
            JSON.parse(comparableText(results)),
          );
          // A varying number may be a stored one plus the time, unless the rows show otherwise.
          const hasRows = second.results.length > 0 && second.results.every(({ copy }) => copy !== null);
          const isSameRow =
            hasSameStableParts(one, two, three, false) && hasSameStableParts(first.row, second.row, third.row, hasRows);
          return isSameRow ? save(connection) : { conflict: null };
        });
      });
  }

  #conflict(error: unknown): WriteResult {
    const isOfLevel = this.store.soleWriter !== true && hasCode(error, SERIALIZATION_FAILURE);
    if (isOfLevel && ++this.#conflicts === MANY_CONFLICTS && !hasWarned) {
      hasWarned = true;
      warn(
        `the update of the entity ${JSON.stringify(this.#id)} has had ${MANY_CONFLICTS} conflicts. At its isolation ` +
          'level, all calls of save() that write a common row, such as a total, run again and may time out. ' +
          'If no other code writes the values of these entities, pass soleWriter: true to entities()',
      );
    }
    return { conflict: null };
  }

  #loadAlone(): Promise<Loaded> {
    return this.#fenced((connection) => this.#load(connection, (loaded) => loaded));
  }

  /** Calls `load`, and then `next`: at once if `load` is synchronous. */
  #load(connection: unknown, next: (loaded: Loaded) => unknown): unknown {
    const results = (this.#results = []);
    return andThen(this.store.load(connection, this.#id), (row = null) => {
      this.#results = null;
      return next({ row, results });
    });
  }

  async #storedOf(loaded: Loaded): Promise<StoredValue> {
    const { row } = loaded;
    if (row === null) return { bytes: null };
    const bytes = (await encoded(JSON_CODEC, row)) as Uint8Array;
    return {
      bytes,
      isFallback: isFallback(loaded),
      row: this.store.soleWriter === true && !isPlainData(row) ? row : undefined,
    };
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
    const inlinesCheck = this.store.soleWriter === true;
    const onResult = (rows: unknown): void => void this.#results?.push(rowsOf(rows, isSqlite(this.store.db)));
    const result = runFenced(this.store.db, this.#shard, work, { detectsWriters, inlinesCheck, onResult });
    return (await Promise.race([result, silence.promise]).finally(cancel)) as T;
  }
}

/** Like `then`, but calls `next` at once for a value that is no promise. */
function andThen(value: unknown, next: (value: unknown) => unknown): unknown {
  const isPromise = typeof (value as PromiseLike<unknown> | null)?.then === 'function';
  return isPromise ? Promise.resolve(value).then(next) : next(value);
}

/** Whether `load` has made up its value. An empty list may also be the rows of a child table. */
function isFallback({ row, results }: Loaded): boolean {
  if (results.length === 0 || results.some(({ kind }) => kind === 'some')) return false;
  return !Array.isArray(row) || row.length > 0 || results.some(({ kind }) => kind === 'missing');
}

function rowsOf(rows: unknown, needsCopy: boolean): Rows {
  // After `forEach` of postgres.js, only these fields show that the statement has returned rows.
  const { columns, count = 0 } = (Array.isArray(rows) ? rows : {}) as { columns?: unknown[] | null; count?: number };
  const isEmpty = Array.isArray(rows) && rows.length === 0 && !(count > 0 && Boolean(columns?.length));
  const kind = rows === undefined || rows === null ? 'missing' : isEmpty ? 'empty' : 'some';
  if (!needsCopy || typeof (rows as Partial<Iterator<unknown>> | null)?.next === 'function')
    return { kind, copy: null };
  const copyOf = (row: unknown): unknown => (typeof row === 'object' && !ArrayBuffer.isView(row) ? { ...row } : row);
  return { kind, copy: [rows].flat().map(copyOf) };
}

function exists(stored: StoredValue): boolean {
  return stored.bytes !== null && stored.isFallback !== true;
}

/** Whether `first` equals `second` in all parts in which `second` equals `third`. */
function hasSameStableParts(first: unknown, second: unknown, third: unknown, numbersMayVary: boolean): boolean {
  if (isSame(second, third)) return isSame(first, second);
  const hasFields = (part: unknown): boolean => typeof part === 'object' && part !== null && !('toJSON' in part);
  if (!hasFields(second) || ArrayBuffer.isView(second)) return numbersMayVary || typeof second !== 'number';
  const isStable = (name: string): boolean =>
    hasSameStableParts(fieldOf(first, name), fieldOf(second, name), fieldOf(third, name), numbersMayVary);
  return hasFields(first) && Object.keys({ ...(first as object), ...(second as object) }).every(isStable);
}

/** An ORM may wrap the error of the driver. */
function causesOf(error: unknown): readonly (Partial<Error & { readonly code: unknown }> | undefined)[] {
  return [error as Error, (error as Error | null)?.cause as Error];
}

function hasCode(error: unknown, codes: RegExp): boolean {
  return causesOf(error).some((cause) => codes.test(String(cause?.code)));
}

/** No driver of SQLite has a code for a value that it cannot bind. */
function isBindError(error: unknown): boolean {
  return causesOf(error).some((cause) => cause?.name === 'TypeError' && /\b(?:bind|bound\b)/iu.test(cause.message!));
}
