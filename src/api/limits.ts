/**
 * Limits and defaults of the arguments of calls. The node, the HTTP API, the client and the command
 * line all use these values, so they accept the same arguments. Limits on the replicated state are
 * in machine/limits.ts.
 */
export * from './client-limits.ts';

const HOUR_MS = 3_600_000;

// Every call.

export const DEFAULT_TIMEOUT_MS = 4000;
export const MAX_TIMEOUT_MS = 60_000;
/** Items of one page of keys, versions or summaries, unless the caller sets `limit`. */
export const DEFAULT_PAGE = 100;
/** Folders and keys in an answer about the usage of the store, unless the caller gives a limit. */
export const DEFAULT_USAGE_ROWS = 20;

// Keys.

export const MAX_CONTENT_TYPE_LENGTH = 256;

// Leases, locks, elections and barriers.

/** Longest lock delay, which bounds the time for which a lost holder blocks its lock. */
export const MAX_LOCK_DELAY_MS = HOUR_MS;
export const MAX_PERMITS = 10_000;
export const MAX_PARTIES = 10_000;
/** Owner of a lease or a lock as JSON, and value of an election. */
export const MAX_TEXT_BYTES = 4096;

// Services and shard spaces.

export const MAX_SPACE_BYTES = 128;
/** Longest drain timeout and stabilization time. */
export const MAX_SHARD_DURATION_MS = HOUR_MS;

// Access control.

/** Access policy as JSON. */
export const MAX_POLICY_BYTES = 512 * 1024;

// Members and the DHT.

export const DEFAULT_JOIN_TOKEN_MS = HOUR_MS;
export const MAX_JOIN_TOKEN_MS = 30 * 24 * HOUR_MS;
export const MAX_RECORD_TTL_MS = 48 * HOUR_MS;
/** Disjoint paths of one search. */
export const MAX_PATHS = 8;

/** Longest wait of a closing member for its vote to move, or for its final backup. */
export const GOODBYE_MS = 20_000;
