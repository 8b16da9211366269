/** Steps of heavy load as plain data. A driver maps them to real members or to simulated ones. */

export const KINDS = {
  listing: 'transactions that put a key and list a prefix',
  sorting: 'transactions that put a key, and sort or compare a prefix',
  reading: 'transactions that put a key and read megabytes',
  keeping: 'small transactions that keep large old values',
  'read-only': 'transactions that list, sort or read, without a put',
  ranges: 'long ranges',
  'key-deletion': 'a deletion of many keys under watchers',
  'value-deletion': 'a deletion of large values under watchers',
  leases: 'a lease with many keys is revoked, or expires',
  compaction: 'many old versions are compacted',
  'slow-readers': 'ranges and watches that are read slowly, or late',
  idle: 'connections that send nothing, or never read their answer',
  puts: 'bursts of large puts',
  'log-catch-up': 'a follower is stopped, and catches up from the log',
  'snapshot-catch-up': 'a follower is stopped, and catches up from a snapshot',
} as const;

export type Kind = keyof typeof KINDS;

export const ALL_KINDS = Object.keys(KINDS) as readonly Kind[];

/** `http` is Kvorum's own API. The other two are etcd's, and only they sort, compare and keep. */
export const APIS = ['http', 'grpc', 'gateway'] as const;

export type ApiName = (typeof APIS)[number];

/** 0 is the leader, and 1 and 2 are the followers. */
export type MemberIndex = 0 | 1 | 2;

/** The only member that is ever stopped. */
export const STOPPED_MEMBER = 2;

/** Numbered keys with values of one size: see `keyAt`. */
export interface Keys {
  readonly prefix: string;
  readonly first: number;
  readonly count: number;
  readonly valueBytes: number;
}

export type Operation =
  /** Puts, gets, or puts with the old value: one operation for each key. */
  | { readonly type: 'put' | 'get' | 'keep'; readonly keys: Keys }
  /** One range over the keys. It returns the first `limit` ones, or the last ones of a sort. */
  | { readonly type: 'range'; readonly keys: Keys; readonly limit: number; readonly sort?: 'modRevision' | 'value' }
  /** One condition over the keys, which holds: none of them has a certain lease. */
  | { readonly type: 'compare'; readonly keys: Keys };

/** A reader trickles or reads nothing for `forMs`, and then reads at full speed. */
export interface Delay {
  readonly pace: 'slow' | 'stalled';
  readonly forMs: number;
}

export type Action =
  /** Writes the keys in batches, and repeats refused ones. It only prepares other actions. */
  | { readonly type: 'fill'; readonly keys: Keys }
  /** Sends the same transaction `calls` times at once. */
  | { readonly type: 'transactions'; readonly calls: number; readonly operations: readonly Operation[] }
  /** Puts all keys at once, each in a call of its own. */
  | { readonly type: 'puts'; readonly keys: Keys }
  /** Reads all keys `calls` times at once. */
  | { readonly type: 'ranges'; readonly calls: number; readonly keys: Keys; readonly delay?: Delay }
  /** Opens watches with previous values. At the end of the step, each must reach its last write. */
  | { readonly type: 'watches'; readonly calls: number; readonly prefix: string; readonly delay?: Delay }
  | { readonly type: 'delete'; readonly prefix: string }
  /** Grants a lease, fills the keys with it, and waits until its end has deleted them. */
  | { readonly type: 'lease'; readonly keys: Keys; readonly ttlMs: number; readonly end: 'revoke' | 'expiry' }
  /** Drops all history. */
  | { readonly type: 'compact' }
  /** Holds `silent` connections without a request, and `calls` with an unread range of the keys. */
  | {
      readonly type: 'idle';
      readonly silent: number;
      readonly calls: number;
      readonly keys: Keys;
      readonly forMs: number;
    }
  | { readonly type: 'stop' }
  /** Starts the stopped member, and waits until it has caught up. */
  | { readonly type: 'restart'; readonly from: 'log' | 'snapshot' };

/** Actions that run one after the other, through one API at one member. */
export interface Step {
  readonly kind: Kind;
  readonly api: ApiName;
  readonly member: MemberIndex;
  readonly actions: readonly Action[];
}

/** Steps that run at the same time. The next round begins when all members have applied them. */
export type Round = readonly Step[];

const DIGITS = 7;

/** Key number `at` of the keys, from 0. `keyAt(keys, keys.count)` is the end of their range. */
export function keyAt({ prefix, first }: Keys, at: number): string {
  return prefix + String(first + at).padStart(DIGITS, '0');
}

export function namesOf(keys: Keys): string[] {
  return Array.from({ length: keys.count }, (_, at) => keyAt(keys, at));
}

export function partOf(keys: Keys, from: number, count: number): Keys {
  return { ...keys, first: keys.first + from, count };
}

/** Bytes of the keys and their values, with the 64 bytes that answers and the quota add to each. */
export function bytesOf({ prefix, count, valueBytes }: Keys): number {
  return count * (prefix.length + DIGITS + valueBytes + 64);
}

/** Cuts keys into the transactions of a fill: at most 128 puts, and a megabyte. */
export function batchesOf(keys: Keys): Keys[] {
  const size = Math.max(1, Math.min(128, Math.floor(2 ** 20 / bytesOf(partOf(keys, 0, 1)))));
  return Array.from({ length: Math.ceil(keys.count / size) }, (_, at) =>
    partOf(keys, at * size, Math.min(size, keys.count - at * size)),
  );
}
