/** The function that `update` takes, and the place in which its value is stored. */
import type { CallOptions } from '../options.ts';

/**
 * Gets the stored value, or null, and returns the next value, or null to delete it. It is
 * synchronous and may run again after a conflict, so it must have no other effect.
 */
export type Change<V, Next> = (value: V | null) => Next & Synchronous<Next>;

/** Refuses a promise and `undefined`, even for values of an unknown type. */
type Synchronous<Next> = Next extends PromiseLike<unknown> | void ? never : unknown;

/** Result of `update`. It can be null only if the change can return null. */
export type Updated<V, Next> = V | (Next & null);

/** Options of `update`, on a client and on entities. */
export interface UpdateOptions extends Omit<CallOptions, 'once'> {
  /**
   * Stores exactly the result of the function, with the defaults of the schema that are in it. This
   * erases the stored fields that the schema does not know. An entity in a database is saved even
   * if nothing has changed. By default, the unknown fields stay, with one process warning if the
   * function returns a new object instead of a copy. `false` keeps them without that warning.
   */
  readonly replace?: boolean | undefined;
}

export interface StoredValue {
  /** Null if there is no value. */
  readonly bytes: Uint8Array | null;
  /** Only keys of the cluster have a revision and a lease. */
  readonly revision?: number;
  readonly lease?: string | null | undefined;
  /** The row as `load` gave it, if that is needed again and `bytes` do not have all of it. */
  readonly row?: unknown;
  /** `load` has returned a value, although it has found no row. */
  readonly isFallback?: boolean;
}

export interface NextValue extends Pick<StoredValue, 'bytes' | 'lease'> {
  readonly contentType: string;
  /** False if each change has returned the stored value, and none has the option `replace`. */
  readonly isChanged: boolean;
}

/** The changes of one commit. */
export interface Changes {
  /** Calls the changes. Null if none has a result, and undefined if no caller waits any more. */
  apply(stored: StoredValue): Promise<NextValue | null | undefined>;
  /** Returns the time limit of a request. */
  timeoutMs(): number;
}

export type WriteResult =
  | { readonly written: StoredValue }
  /** No change had a result, and the store has confirmed that the value is still current. */
  | { readonly confirmed: StoredValue }
  /** Nothing had to be written, so the value is only known to be as new as the request. */
  | { readonly read: StoredValue }
  /** Another writer came first. Null if its value is not known. */
  | { readonly conflict: StoredValue | null }
  /** A different value might have been accepted. */
  | { readonly refusal: unknown };

/** Storage of one value. */
export interface ValuePlace {
  /** Changes share a commit only if their places have the same store. */
  readonly store: object;
  read(timeoutMs: number): Promise<StoredValue>;
  /**
   * Applies the changes to the stored value, and stores the result unless another writer comes
   * between. A place that checks its write against a revision uses `guess` in place of a read.
   */
  write(changes: Changes, guess: StoredValue | null): Promise<WriteResult>;
}
