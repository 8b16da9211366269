/**
 * Keys of the kit in the cluster. Each kind of key has one row, with its path and with what a move
 * to a new set does with it. Names, ids and keys of users are written with `encodeURIComponent`, so
 * that none of them contains the separator.
 */
import { shardOfKey } from '../base/key-hash.ts';
import { invalidOption } from '../errors.ts';

/**
 * Number of shards of every service and topic. It is the same for all, so that the owner of a shard
 * reads the shard of the same number in each topic.
 */
export const SHARDS = 256;

/** Begins the name of an instance that has started without flows and handlers. */
export const STANDBY_NAME = 'standby-';
/** Ends the name of the shard space of a service's standbys. Its permissions cover that. */
export const STANDBY_SPACE = '.standby';

/** Longest name, id or key in bytes. A key of the cluster contains up to four of them. */
const MAX_PART_BYTES = 256;

const encoder = new TextEncoder();

/** Shard of a user's key, for example of an order id. */
export function shardOf(key: string): number {
  return shardOfKey(key, SHARDS);
}

/** Validates a name, id or key that becomes a part of a key. `what` names it in the error. */
export function checkPart(what: string, part: unknown): string {
  if (typeof part !== 'string' || part === '') throw invalidOption(what, 'must be a string that is not empty');
  if (!part.isWellFormed()) throw invalidOption(what, 'contains half of a surrogate pair');
  // A character has at most three bytes.
  const isLong = part.length * 3 > MAX_PART_BYTES && encoder.encode(part).length > MAX_PART_BYTES;
  if (isLong) throw invalidOption(what, `is longer than ${MAX_PART_BYTES} bytes`);
  return part;
}

/** Joins parts of the user to a key. */
export function joined(...parts: readonly string[]): string {
  return parts.map(encodeURIComponent).join('/');
}

/** Writes a position or a time with 16 digits, so that keys sort by it. */
export function sortable(position: number): string {
  return String(position).padStart(16, '0');
}

/** Returns the first key after all keys with a prefix that ends with a slash or a digit. */
export function endOf(prefix: string): string {
  return prefix.slice(0, -1) + String.fromCodePoint(prefix.codePointAt(prefix.length - 1)! + 1);
}

/**
 * A kind of key. `path` follows the prefix of the service or topic. If it ends with a slash, the
 * kind has all keys below it whose remainder matches `rest`. `move` names a rule of
 * move/key-layout.ts; with `none`, the kit writes the key anew, or no longer needs it.
 */
export type KeyKind = readonly [path: string, move: string, rest?: RegExp];

const NAME = /^([^/]+)$/u;
const IN_SHARD = /^(0|[1-9]\d*)\//u;

export const SERVICE_KINDS = {
  /** Unfinished runs of all shards, with their journals and messages. */
  allRuns: ['f/', 'byShard', IN_SHARD],
  allTimers: ['w/', 'byShard', IN_SHARD],
  allResults: ['d/', 'byShard', IN_SHARD],
  allWholeInputs: ['input/', 'byShard', IN_SHARD],
  /** Runs by their tags and problems. See run-labels.ts. */
  runIndex: ['x/', 'byId', /^[^/]+\/\d+\/[^/]+\/([^/]+)$/u],
  /** Last ids of the keys of `oneAtATime` that have no loop. */
  allKeptIds: ['ids/', 'byShard', IN_SHARD],
  /** Parked events of all shards. */
  allParked: ['p/', 'byShard', IN_SHARD],
  /** Requests of operators to replay or drop parked events. */
  requests: ['q/', 'byShard', IN_SHARD],
  /** Rows of kit_runs that wait for the database. */
  deferredRows: ['rows/', 'byNameFromAnyCell', /^[^/]+\/([^/]+)\/\d+$/u],
  /** Numbers of the last ends of each shard. See shard-ends.ts. */
  ends: ['copies/ends/', 'byShard', IN_SHARD],
  schedules: ['c/', 'byName', NAME],
  /** Outbox of a service without a database. */
  outbox: ['i/', 'byEvent', NAME],
  /** Topics that the service has published. */
  topics: ['t/', 'firstToAll', /^[^/]*$/u],
  /** History of the versions of the handlers. One watch of `h` covers it and `handledEvents`. */
  handlerHistory: ['handlers', 'historiesToAll'],
  settings: ['s/', 'home', NAME],
  fallbacks: ['fallback/', 'home', /^[^/]+\/[^/]+$/u],
  rateLimits: ['r/', 'home', NAME],
  /** Results of `service.transact` by their idempotency keys. */
  onceRecords: ['once/', 'rangeToHome'],
  /** Flows, topics and settings of the service. */
  declaration: ['declared', 'home'],
  /** Exists if the service must not start in this cluster: see moved-mark.ts. */
  moved: ['moved', 'own'],

  // The move writes these for the new cells.
  publishedInCluster: ['o', 'none'],
  publishedInCell: ['cell/o', 'none'],
  /** Topics with which the service has started in all of its cells, and the index of this cell. */
  startedWith: ['cell/admitted', 'none'],

  // These describe an old cell or its relay, or copy what the home cell has.
  /** Position of the first commit of the last relay without a database. */
  publishedWithoutDatabase: ['without-database', 'none'],
  /** Rows of the outbox that this cluster has published. */
  publishedRows: ['published/', 'none'],
  /** Number that the database must have reached. One read covers it and `ends`. */
  pulse: ['copies/pulse', 'none'],
  /** Instances whose runs have gone on without copies. One read covers them and `pulse`. */
  backlogs: ['copies/pulse/', 'none'],
  /** Exists if this cluster takes no work from processes that use it as their only cluster. */
  movedToCells: ['moved-to-cells', 'none'],
  /** Copies of the settings that the service reads, in each cell except the home cell. */
  settingCopies: ['cell/settings/', 'none'],

  // These concern running instances only.
  /** Open circuit breakers of HTTP clients, by client and instance. */
  breakers: ['b/', 'none'],
  /** Last invalidation of each cache. */
  caches: ['v/', 'none'],
  /** Keys that exist for their leases. */
  leased: ['l/', 'none'],
  /** Events that each instance handles. */
  handledEvents: ['h/', 'none'],
  delegations: ['delegated/', 'none'],
  instanceDeclarations: ['declared/', 'none'],
  /** Answers to refused repairs. */
  refusals: ['refused/', 'none'],
  /** Values that the instances check. They are below `settings`, so that one watch covers both. */
  proposals: ['s/', 'none', /^[^/]+\/proposal$/u],
} as const satisfies Record<string, KeyKind>;

export const TOPIC_KINDS = {
  allEvents: ['e/', 'byShard', IN_SHARD],
  /** Positions of all subscribers. */
  allPositions: ['c/', 'singlyByShard', /^[^/]+\/(\d+)$/u],
  /** Schemas and publisher of a topic that a service has declared in `publishes`. */
  schema: ['schema', 'registrationToAll'],
  /** Publisher of a topic without declaration. */
  publisher: ['publisher', 'registrationToAll'],
  /** Newest position in all shards, and the publishing service. */
  last: ['last', 'lastEventToAll'],
  /** Highest position up to which events were deleted before all subscribers had released them. */
  deletedEarly: ['deleted', 'highestToAll'],
  /** Names of the subscribers that the publisher has stored in its database. */
  subscribers: ['subscribers', 'none'],
  /** Exists in each cell if the publisher runs on several cells. */
  onCells: ['cells', 'none'],
} as const satisfies Record<string, KeyKind>;

type KeysOf<Kinds> = { readonly prefix: string } & { readonly [Name in keyof Kinds]: string };

/** Returns a base class with a getter for each kind: its path after the prefix. */
function withKinds<Kinds extends Record<string, KeyKind>>(kinds: Kinds): new (prefix: string) => KeysOf<Kinds> {
  class Keys {
    readonly prefix: string;

    constructor(prefix: string) {
      this.prefix = prefix;
    }
  }
  for (const [name, [path]] of Object.entries(kinds)) {
    Object.defineProperty(Keys.prototype, name, {
      get(this: Keys) {
        return this.prefix + path;
      },
    });
  }
  return Keys as new (prefix: string) => KeysOf<Kinds>;
}

/** Keys of one service. All begin with `kit/s/SERVICE/`. */
export class ServiceKeys extends withKinds(SERVICE_KINDS) {
  /** The service runs on several cells. `published` and the marks of moves depend on it. */
  readonly isInCell: boolean;

  constructor(service: string, isInCell = false) {
    super(`kit/s/${encodeURIComponent(service)}/`);
    this.isInCell = isInCell;
  }

  /** Record of a run, and prefix of its journal and messages. */
  run(flow: string, id: string): string {
    return `${this.allRuns}${shardOf(id)}/${joined(flow, id)}/`;
  }

  /** Wake-up calls of the runs in a shard, ordered by due time. */
  timers(shard: number): string {
    return `${this.allTimers}${shard}/`;
  }

  /** `cause` distinguishes the timers of a run that are due at the same time. */
  timer(due: number, flow: string, id: string, cause: string): string {
    return `${this.timers(shardOf(id))}${sortable(due)}/${joined(flow, id, cause)}`;
  }

  /** Results of the finished runs in a shard. */
  results(shard: number): string {
    return `${this.allResults}${shard}/`;
  }

  /** Result of a finished run. */
  finished(flow: string, id: string): string {
    return `${this.results(shardOf(id))}${joined(flow, id)}`;
  }

  /** Input of a failed or cancelled run, if it is too large for the record. */
  wholeInput(flow: string, id: string): string {
    return `${this.allWholeInputs}${shardOf(id)}/${joined(flow, id)}`;
  }

  keptIds(loop: string, key: string): string {
    return `${this.allKeptIds}${shardOf(key)}/${joined(loop, key)}`;
  }

  /** Leased marks of the shards whose runs were compared with their copies. See restores.ts. */
  get marks(): string {
    return `${this.leased}compared/`;
  }

  /** Leased shares of the instances in `concurrency.total`. See shared-places.ts. */
  places(flow: string): string {
    return `${this.leased}places/${encodeURIComponent(flow)}/`;
  }

  /** Time up to which the runs of a scheduled flow were started. */
  schedule(flow: string): string {
    return this.schedules + encodeURIComponent(flow);
  }

  /**
   * Position up to which the outbox is published. A cell has an outbox of its own, also if it was
   * the only cluster of the service before.
   */
  get published(): string {
    return this.isInCell ? this.publishedInCell : this.publishedInCluster;
  }

  topic(name: string): string {
    return this.topics + encodeURIComponent(name);
  }

  parked(shard: number): string {
    return `${this.allParked}${shard}/`;
  }

  parkedEvent(shard: number, topic: string, key: string, position: number): string {
    return `${this.parked(shard)}${joined(topic, key)}/${sortable(position)}`;
  }

  request(shard: number, topic: string, key: string, position: number): string {
    return `${this.requests}${shard}/${joined(topic, key)}/${sortable(position)}`;
  }

  setting(name: string): string {
    return this.settings + encodeURIComponent(name);
  }

  /** Last valid value of a setting that this service reads, after an invalid one was stored. */
  fallback(service: string, setting: string): string {
    return this.fallbacks + joined(service, setting);
  }

  breaker(client: string, instance: string): string {
    return this.breakers + joined(client, instance);
  }

  cache(name: string): string {
    return this.caches + encodeURIComponent(name);
  }

  /** Shared state of a rate limit. */
  rateLimit(name: string): string {
    return this.rateLimits + encodeURIComponent(name);
  }
}

/** Keys of one topic. All begin with `kit/t/TOPIC/`. */
export class TopicKeys extends /* @__PURE__ */ withKinds(TOPIC_KINDS) {
  constructor(topic: string) {
    super(`kit/t/${encodeURIComponent(topic)}/`);
  }

  /** Events of a shard, ordered by position. */
  events(shard: number): string {
    return `${this.allEvents}${shard}/`;
  }

  event(shard: number, position: number): string {
    return `${this.events(shard)}${sortable(position)}`;
  }

  /** Positions of a subscriber, one for each shard. */
  positions(subscriber: string): string {
    return `${this.allPositions}${encodeURIComponent(subscriber)}/`;
  }

  position(subscriber: string, shard: number): string {
    return `${this.positions(subscriber)}${shard}`;
  }
}
