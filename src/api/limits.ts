/**
 * Limits on the arguments of calls. The node, the HTTP API, the client and the command line all
 * check against these values, so each accepts what the next one accepts. Limits on the replicated
 * state are in machine/limits.ts.
 */

/** Longest lock delay, which bounds the time for which a lost holder blocks its lock. */
export const MAX_LOCK_DELAY_MS = 3_600_000;
