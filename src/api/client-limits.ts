/** The part of limits.ts that the client loads. */

/** Name of a lock, an election, a barrier, a counter, a service or an instance. */
export const MAX_NAME_BYTES = 512;
/** Shortest lifetime of a lease, a join token or a DHT record. */
export const MIN_TTL_MS = 1000;
/** Longest TTL of a lease, and so of a key. */
export const MAX_TTL_MS = 24 * 3_600_000;
export const DEFAULT_TTL_MS = 15_000;
/** Longest wait in a queue in one call. The client waits longer with several calls. */
export const MAX_WAIT_MS = 60_000;
/** Weight of an instance of a service or of a shard space. */
export const MAX_WEIGHT = 1000;
/** Items of one page: keys, versions, leases, locks, counters, services or events. */
export const MAX_PAGE = 1000;
/** Conditions of a transaction, and steps of one branch. */
export const MAX_TXN_OPERATIONS = 128;
/** Name, address and version of an instance of a shard space together. */
export const MAX_INSTANCE_BYTES = 1024;
export const DEFAULT_INSTANCE_TTL_MS = 5000;
