/** Entities, as programs use them. */
import type { StandardSchema } from '../codec.ts';
import type { CallOptions } from '../options.ts';
import type { Change, Updated } from './change.ts';

/**
 * JSON values by id, from `instance.entities`. Only the owner of an id's shard reads and changes
 * its value, which therefore stays in memory: up to 50,000 values and 64 MiB in an instance.
 *
 * Both calls reject with ERR_NOT_OWNER at another instance, so pass requests to `instance.forward`
 * first. They reject with ERR_SHARD_LOST, and without an effect, if the shard ends meanwhile.
 */
export interface Entities<T> {
  /** Resolves with a copy of the value, or with null if there is none. */
  get(id: string, options?: Omit<CallOptions, 'once'>): Promise<T | null>;
  /** Changes the value, by the rules of `client.update`. */
  update<Next extends T | null>(
    id: string,
    change: Change<T, Next>,
    options?: Omit<CallOptions, 'once'>,
  ): Promise<Updated<T, Next>>;
}

interface EntitySchema<T> {
  /** Standard Schema that validates each value, both before a write and after a read. */
  readonly schema?: StandardSchema<unknown, T> | undefined;
}

interface EntitiesInCluster<T> extends EntitySchema<T> {
  /**
   * Each value is the key `prefix + id`. An update never overwrites a write of another program,
   * but `get` may not see that write until the next update.
   */
  readonly prefix: string;
}

export interface EntitiesInDatabase<T, Connection> extends EntitySchema<T> {
  /**
   * Database as for `withFence`, in which `load` and `save` run. No other code may write these
   * rows. Entities in databases share one place in memory for each id, whatever their table.
   * Requests share a call of `load` or `save`, so neither may rely on `AsyncLocalStorage`.
   */
  readonly db: object;
  /** Returns the value, or null or undefined if there is none. */
  load(connection: Connection, id: string): T | null | undefined | PromiseLike<T | null | undefined>;
  /** Stores the value, or deletes it for null. Of changes that share a commit, it gets the last. */
  save(connection: Connection, id: string, value: T | null): unknown;
}

/** Options of `instance.entities`: where the values are stored. */
// oxlint-disable-next-line typescript/no-explicit-any -- `entities<Order>(…)` infers no second type
export type EntityOptions<T, Connection = any> = EntitiesInCluster<T> | EntitiesInDatabase<T, Connection>;
