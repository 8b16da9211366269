/**
 * Fields of requests as data: type, limits and description. The HTTP API parses bodies by them, the
 * OpenAPI document shows them, and the binary protocol checks their types.
 *
 * The client does not import this file: the descriptions would enlarge bundles for browsers.
 */
import { DEFAULT_SHARDS, MAX_SHARDS } from '../shard/hash.ts';
import { DEFAULT_SETTINGS } from '../shard/shard-table.ts';
import type { AcquireOptions, CampaignOptions, EnterOptions, GrantOptions, LockOptions } from './coordination.ts';
import type { ArgumentKind, OptionsKind } from './call-table.ts';
import {
  DEFAULT_INSTANCE_TTL_MS,
  DEFAULT_JOIN_TOKEN_MS,
  DEFAULT_TTL_MS,
  MAX_INSTANCE_BYTES,
  MAX_JOIN_TOKEN_MS,
  MAX_LOCK_DELAY_MS,
  MAX_NAME_BYTES,
  MAX_PARTIES,
  MAX_PERMITS,
  MAX_SHARD_DURATION_MS,
  MAX_TEXT_BYTES,
  MAX_TTL_MS,
  MAX_WAIT_MS,
  MAX_WEIGHT,
  MIN_TTL_MS,
} from './limits.ts';
import type { JoinTokenOptions } from './members.ts';
import type { OwnOptions } from './regular-calls.ts';
import type { ShardCreateOptions, ShardJoinOptions, ShardSpaceOptions } from './shards.ts';

/** Type of a field, with its limits. The call uses `preset` for an absent field. */
export type FieldType =
  | { readonly type: 'id' | 'flag' }
  | { readonly type: 'text'; readonly minBytes: 0 | 1; readonly maxBytes: number }
  | { readonly type: 'json'; readonly maxBytes: number }
  | { readonly type: 'choice'; readonly choices: readonly [string, ...string[]] }
  | { readonly type: 'integer'; readonly least: number; readonly most?: number; readonly preset?: number }
  | { readonly type: 'integerChoice'; readonly choices: readonly [number, ...number[]]; readonly preset: number }
  | { readonly type: 'ratio'; readonly preset: number }
  | { readonly type: 'duration'; readonly least: number; readonly most: number; readonly preset?: number };

export type Field<T> = FieldType & {
  readonly description: string;
  readonly required?: true;
  /** Name in the HTTP API, if it differs from that of `nameInHttp`. */
  readonly httpName?: string;
  /** Never set: it carries the type of the value for the compiler. */
  readonly value?: T;
};

export type Fields = Readonly<Record<string, Field<unknown>>>;

export type ValueOf<F extends Field<unknown>> = Required<F>['value'];
type IsRequired = { readonly required: true };

/** Values of fields, under the names that they have in a call. */
export type ValuesOf<F extends Fields> = {
  readonly [K in keyof F as F[K] extends IsRequired ? K : never]: ValueOf<F[K]>;
} & { readonly [K in keyof F as F[K] extends IsRequired ? never : K]?: ValueOf<F[K]> };

/** A field for each option of a call. An option without its field is a compile error. */
type FieldsOf<O> = { readonly [K in keyof OwnOptions<O>]-?: Field<Exclude<OwnOptions<O>[K], undefined>> };

function id(description: string): Field<string> {
  return { type: 'id', description };
}

function flag(description: string): Field<boolean> {
  return { type: 'flag', description };
}

function text(description: string, minBytes: 0 | 1, maxBytes: number): Field<string> {
  return { type: 'text', description, minBytes, maxBytes };
}

function choice<const T extends string>(description: string, choices: readonly [T, ...T[]]): Field<T> {
  return { type: 'choice', description, choices };
}

function integer(description: string, range: { least: number; most?: number; preset?: number }): Field<number> {
  return { type: 'integer', description, ...range };
}

function duration(description: string, least: number, most: number, preset?: number): Field<number> {
  return { type: 'duration', description, least, most, ...(preset !== undefined && { preset }) };
}

function required<T>(field: Field<T>): Field<T> & IsRequired {
  return { ...field, required: true };
}

// Leases, locks, elections and barriers.

const owner: Field<unknown> = {
  type: 'json',
  description: 'Description of the holder, shown to other clients',
  maxBytes: MAX_TEXT_BYTES,
};
const token = integer('Fencing token of the holder', { least: 1 });
const value = text('Value that the leader publishes to observers', 0, MAX_TEXT_BYTES);

const GRANT = {
  ttlMs: duration('Time to live of the lease unless it is renewed', MIN_TTL_MS, MAX_TTL_MS, DEFAULT_TTL_MS),
  owner,
  forKey: flag(
    'The lease is for one put, and from 50,000 leases on, other keys may share it. Then it lasts up to an eighth longer than ttl, and cannot be renewed or revoked',
  ),
  forRecords: flag(
    'The lease is for records of requests that have taken effect. From feature level 9 on, it holds only keys, survives a restore, can be revoked only without keys, and is listed only with summary',
  ),
} satisfies FieldsOf<GrantOptions>;

const ACQUIRE = {
  lease: id('Id of an existing lease. Default: a new lease, which ends with the release'),
  ttlMs: duration('Time to live of the new lease; not together with lease', MIN_TTL_MS, MAX_TTL_MS, DEFAULT_TTL_MS),
  waitMs: duration(
    'How long to wait in the queue, in addition to timeout; 0 answers at once. At most 60s',
    0,
    MAX_WAIT_MS,
    0,
  ),
  keepPlace: flag(
    'With lease: keep the place in the queue after the wait, as long as the lease lives. The next request continues to wait there',
  ),
  owner,
} satisfies FieldsOf<AcquireOptions>;

const LOCK = {
  ...ACQUIRE,
  mode: choice('exclusive and write are the same: a single holder; read: shared with other readers', [
    'exclusive',
    'read',
    'write',
  ]),
  permits: integer('Number of permits of a semaphore, of which the caller gets one', { least: 1, most: MAX_PERMITS }),
  delayMs: duration('Lock delay: time without a new holder after one was lost', 0, MAX_LOCK_DELAY_MS, 0),
} satisfies FieldsOf<LockOptions>;

const CAMPAIGN = { ...ACQUIRE, value } satisfies FieldsOf<CampaignOptions>;

const ENTER = {
  ...ACQUIRE,
  parties: required(integer('Number of parties that must enter before all continue', { least: 1, most: MAX_PARTIES })),
} satisfies FieldsOf<EnterOptions>;

// Members.

const JOIN_TOKEN = {
  ttlMs: duration('Time until the token expires', MIN_TTL_MS, MAX_JOIN_TOKEN_MS, DEFAULT_JOIN_TOKEN_MS),
  role: choice('Only role in which nodes can join with the token; default: any role', ['voter', 'learner', 'agent']),
} satisfies FieldsOf<JoinTokenOptions>;

// Shard spaces.

const shards: Field<number> = {
  type: 'integerChoice',
  description: 'Number of shards. It cannot be changed later',
  choices: [16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 8192, MAX_SHARDS],
  preset: DEFAULT_SHARDS,
};

const maxMovingRatio: Field<number> = {
  type: 'ratio',
  description: 'Largest part of the shards that balancing drains at the same time',
  preset: DEFAULT_SETTINGS.maxMovingRatio,
};

const SHARD_SETTINGS = {
  drainTimeoutMs: duration(
    'Longest time for the release of a shard',
    0,
    MAX_SHARD_DURATION_MS,
    DEFAULT_SETTINGS.drainTimeoutMs,
  ),
  stabilizationMs: {
    ...duration(
      'Time that an instance must be in the space before it gets shards, and that balancing waits for',
      0,
      MAX_SHARD_DURATION_MS,
      DEFAULT_SETTINGS.stabilizationMs,
    ),
    httpName: 'stabilizationTime',
  },
  maxMovingRatio,
  paused: flag('Balancing is stopped'),
} satisfies FieldsOf<ShardSpaceOptions>;

const SHARDS_CREATE = { shards, ...SHARD_SETTINGS } satisfies FieldsOf<ShardCreateOptions>;

const SHARDS_JOIN = {
  name: text('Name of the instance. Default: a random one', 1, MAX_NAME_BYTES),
  address: text('Address under which callers reach the instance', 1, MAX_INSTANCE_BYTES),
  appVersion: text('Application version, for example a commit hash', 1, MAX_INSTANCE_BYTES),
  weight: integer('Share of the shards, relative to the other instances', { least: 1, most: MAX_WEIGHT, preset: 1 }),
  ttlMs: duration('TTL of the lease of the instance', MIN_TTL_MS, MAX_TTL_MS, DEFAULT_INSTANCE_TTL_MS),
  drainTimeoutMs: duration(
    'Longest time for this instance to release a shard; by default, that of the space',
    0,
    MAX_SHARD_DURATION_MS,
  ),
  shards,
} satisfies FieldsOf<ShardJoinOptions>;

/** Fields of arguments, by their kind in the call table. Names and ids stand in the path. */
export const ARGUMENT_FIELDS = {
  delta: { delta: integer('What to add; may be negative', { least: Number.MIN_SAFE_INTEGER, preset: 1 }) },
  holder: { lease: id('Lease of the holder'), token },
  holderToken: { token: required(token) },
  proclamation: { token: required(token), value: required(value) },
  shardSettings: SHARD_SETTINGS,
} satisfies { readonly [K in ArgumentKind]?: Fields };

/** Fields of the options that HTTP takes in a body, by their kind in the call table. */
export const OPTION_FIELDS = {
  grant: GRANT,
  lock: LOCK,
  campaign: CAMPAIGN,
  enter: ENTER,
  token: JOIN_TOKEN,
  shardsCreate: SHARDS_CREATE,
  shardsJoin: SHARDS_JOIN,
} satisfies { readonly [K in OptionsKind]?: Fields };
