/**
 * Marks the streams whose reader can continue at another member: those of clients. A member without
 * a leader ends them. All other streams wait for a leader: those that a program reads from its
 * embedded node, and those of etcd's API, whose clients ask for the end with `hasleader`.
 */

/** It is a symbol, because it is no part of the public options. */
export const NEEDS_LEADER = Symbol('needsLeader');

export function needingLeader<T extends object>(options: T): T {
  return { ...options, [NEEDS_LEADER]: true };
}
