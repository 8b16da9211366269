/** Entities, as programs use them. */
import type { StandardSchema } from '../codec.ts';
import type { CallOptions } from '../options.ts';
import type { Change, Updated, UpdateOptions } from './change.ts';

/**
 * JSON values by id, from `instance.entities`. Only the owner of an id's shard reads and changes
 * its value, which therefore stays in memory: up to 50,000 values and 64 MiB in an instance.
 *
 * Both calls reject with ERR_NOT_OWNER at another instance, so pass requests to `instance.forward`
 * first. A call outside of `forward`, `run`, `onAcquire` and `worker` causes one process warning,
 * even at the owner. They reject with ERR_SHARD_LOST, and without an effect, if the shard ends
 * meanwhile.
 */
export interface Entities<T> {
  /**
   * Resolves with a copy of the value, or with null if there is none. The call reads the
   * store, so it includes the finished writes of all writers. With `soleWriter`, it responds from
   * memory, and includes only the finished updates of these entities.
   */
  get(id: string, options?: Omit<CallOptions, 'once'>): Promise<T | null>;
  /** Changes the value, by the rules of `client.update`. */
  update<Next extends T | null>(
    id: string,
    change: Change<T, Next>,
    options?: UpdateOptions,
  ): Promise<Updated<T, Next>>;
}

interface EntitySettings<T> {
  /** Standard Schema that validates each value, both before a write and after a read. */
  readonly schema?: StandardSchema<unknown, T> | undefined;
  /**
   * Says that only these entities write their values, so the owner trusts its memory for as long as
   * it has the shard. In a database, an update then calls only `save`, at the default isolation
   * level of the database, and would overwrite the change of another writer. After an update with
   * an unknown outcome, `get` does not use the memory until that outcome is known. Default: false.
   */
  readonly soleWriter?: boolean | undefined;
}

interface EntitiesInCluster<T> extends EntitySettings<T> {
  /** Each value is the key `prefix + id`. Other programs may write these keys too. */
  readonly prefix: string;
}

export interface EntitiesInDatabase<T, Connection> extends EntitySettings<T> {
  /**
   * Database as for `withFence`. Without `soleWriter`, each update runs `load` and `save` in one
   * transaction, on PostgreSQL at the level `repeatable read` unless the default is `serializable`.
   * If other code changes a row that `save` writes meanwhile, the transaction and the change run
   * again. On SQLite, an update calls `load` a second time to find that out.
   *
   * Entities in databases share one place in memory for each id, whatever their table. Requests
   * share a call of `load` or `save`, so neither may rely on `AsyncLocalStorage`.
   */
  readonly db: object;
  /** Returns the value, or null or undefined if there is none. */
  load(connection: Connection, id: string): T | null | undefined | PromiseLike<T | null | undefined>;
  /**
   * Stores the value, or deletes it for null. Of changes that share a commit, it gets the last, and
   * it is not called if they have changed nothing. But if `load` has returned a value although its
   * statements on `connection` have found no row, that value is saved even without a change.
   *
   * The value is the output of the schema. Untouched fields are as `load` gave them, such as a
   * `Date` or a `Buffer`, and include those that the schema does not know. If the schema would
   * transform its own output again, `save` gets the input instead. So does a second call of `save`
   * if SQLite cannot bind a value of the output.
   */
  save(connection: Connection, id: string, value: T | null): unknown;
}

/** Options of `instance.entities`: where the values are stored. */
// oxlint-disable-next-line typescript/no-explicit-any -- `entities<Order>(…)` infers no second type
export type EntityOptions<T, Connection = any> = EntitiesInCluster<T> | EntitiesInDatabase<T, Connection>;
