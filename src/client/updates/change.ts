/** The function that `update` takes, and the place in which its value is stored. */

/**
 * Gets the stored value, or null, and returns the next value, or null to delete it. It is
 * synchronous and may run again after a conflict, so it must have no other effect.
 */
export type Change<V, Next> = (value: V | null) => Next & Synchronous<Next>;

/** Refuses a promise and `undefined`, even for values of an unknown type. */
type Synchronous<Next> = Next extends PromiseLike<unknown> | void ? never : unknown;

/** Result of `update`. It can be null only if the change can return null. */
export type Updated<V, Next> = V | (Next & null);

export interface StoredValue {
  /** Null if there is no value. */
  readonly bytes: Uint8Array | null;
  /** Only keys of the cluster have a revision and a lease. */
  readonly revision?: number;
  readonly lease?: string | null | undefined;
}

export interface NextValue extends Omit<StoredValue, 'revision'> {
  readonly contentType: string;
}

/** `conflict`: another writer came first. `refusal`: a different value might have been accepted. */
export type WriteResult =
  | { readonly written: StoredValue }
  | { readonly conflict: StoredValue }
  | { readonly refusal: unknown };

/** Storage of one value. */
export interface ValuePlace {
  /** Changes share a commit only if their places have the same store. */
  readonly store: object;
  read(timeoutMs: number): Promise<StoredValue>;
  /** Replaces `before`. If `next` is null, it only confirms that `before` is still stored. */
  write(before: StoredValue, next: NextValue | null, timeoutMs: number): Promise<WriteResult>;
}
