/** The part of limits.ts that the client loads before its first call. */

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
