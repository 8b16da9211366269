/**
 * Feature levels: which commands may be in the log of a cluster (see `COMMAND_KINDS`). A node
 * cannot continue after an unknown command. So the level is part of the replicated state, and rises
 * only when every member supports the next one.
 */

/** Highest feature level that this version supports. */
export const FEATURE_LEVEL = 11;

/**
 * From this level on, replicas check the callers of commands against the access policy. All members
 * that support it also know the rates in a policy.
 */
export const ACCESS_FEATURE_LEVEL = 4;

/** From this level on, the state machine has all that etcd's API needs. */
export const ETCD_FEATURE_LEVEL = 5;

/** From this level on, a shard space may have 16 or 32 shards, as the kit needs on cells. */
export const SMALL_SPACES_FEATURE_LEVEL = 5;

/** From this level on, all members can read a data directory with value files. */
export const VALUE_FILES_FEATURE_LEVEL = 6;

/**
 * From this level on, a grant can name a shared lease, no refusal by a full table is stored as a
 * result, and the shards of a leaving instance go to a newer version at once (ADR 0066).
 */
export const LONG_LIFE_FEATURE_LEVEL = 7;

/** From this level on, a transaction can have the condition that a range is unchanged. */
export const RANGE_CONDITION_FEATURE_LEVEL = 8;

/** From this level on, the state has a limit that follows the heap of the members (ADR 0086). */
export const HEAP_LIMIT_FEATURE_LEVEL = 9;

/** From this level on, a transaction can add to a number, and have a condition on a number. */
export const NUMBERS_FEATURE_LEVEL = 9;

/** From this level on, the records of `once` have leases that survive a restore (ADR 0087). */
export const RECORD_LEASES_FEATURE_LEVEL = 9;

/** From this level on, a full store keeps room for the work that empties it (ADR 0093). */
export const RESERVE_FEATURE_LEVEL = 10;

/** From this level on, the writes of a step have the share of its run in the reserve (ADR 0106). */
export const STEP_SHARE_FEATURE_LEVEL = 11;

/** From this level on, the registration of an instance beyond the limit is refused. */
export const INSTANCE_LIMIT_FEATURE_LEVEL = 11;

/** Lowest level that reads all records of the state. Raise it with a new kind of record. */
export const RECORDS_FEATURE_LEVEL = 6;

/** Feature level of the first release. A cluster keeps it until an `upgrade` command raises it. */
export const FIRST_FEATURE_LEVEL = 2;

/** Message for a command that needs a higher feature level than the cluster has. */
export function featureLevelMessage(command: string, needed: number, level: number): string {
  return (
    `${command} needs feature level ${needed}, this cluster has ${level}: ` +
    'upgrade all members, then run `kvorum upgrade --finish`'
  );
}

/** Reads the feature level of a Hello or a cluster map. A map of the first level has none. */
export function parseFeatureLevel(value: unknown): number {
  return typeof value === 'number' && Number.isSafeInteger(value) ? value : FIRST_FEATURE_LEVEL;
}
