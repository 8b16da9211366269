/** Permissions of the caller, as `GET /v1/access/me` tells them. */

export interface Caller {
  /** Null: nothing restricts the caller. */
  readonly principal: string | null;
  /** False: the cluster only counts calls that the policy does not allow. */
  readonly enforce: boolean;
  readonly rules: {
    readonly read?: readonly string[];
    readonly write?: readonly string[];
    readonly roles?: readonly string[];
    readonly keyRoles?: readonly string[];
  } | null;
}

/** Beginnings of the keys that the caller may read. */
export function readablePrefixes({ rules }: Caller): readonly string[] {
  return [...new Set([...(rules?.read ?? []), ...(rules?.write ?? [])])].toSorted();
}

/** True if the cluster refuses every change of this caller. */
export function isReadOnly({ principal, enforce, rules }: Caller): boolean {
  if (principal === null || !enforce) return false;
  const { write = [], roles = [], keyRoles = [] } = rules ?? {};
  // A key role may allow writes.
  if (keyRoles.length > 0) return false;
  return write.length === 0 && !roles.includes('operate') && !roles.includes('admin');
}
