/**
 * Keys of the kit in the cluster. Names, ids and keys of users are written with
 * `encodeURIComponent`, so that none of them contains the separator.
 */
import { shardOfKey } from '../client/shards/key-hash.ts';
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

/** Keys of one service. All begin with `kit/s/SERVICE/`. */
export class ServiceKeys {
  readonly prefix: string;
  /** The service runs on several cells. `published` and the marks of moves depend on it. */
  readonly isInCell: boolean;

  constructor(service: string, isInCell = false) {
    this.prefix = `kit/s/${encodeURIComponent(service)}/`;
    this.isInCell = isInCell;
  }

  /** Unfinished runs of all shards. */
  get allRuns(): string {
    return `${this.prefix}f/`;
  }

  /** Record of a run, and prefix of its journal and messages. */
  run(flow: string, id: string): string {
    return `${this.allRuns}${shardOf(id)}/${joined(flow, id)}/`;
  }

  get allTimers(): string {
    return `${this.prefix}w/`;
  }

  /** Wake-up calls of the runs in a shard, ordered by due time. */
  timers(shard: number): string {
    return `${this.allTimers}${shard}/`;
  }

  /** `cause` distinguishes the timers of a run that are due at the same time. */
  timer(due: number, flow: string, id: string, cause: string): string {
    return `${this.timers(shardOf(id))}${sortable(due)}/${joined(flow, id, cause)}`;
  }

  get allResults(): string {
    return `${this.prefix}d/`;
  }

  /** Results of the finished runs in a shard. */
  results(shard: number): string {
    return `${this.allResults}${shard}/`;
  }

  /** Result of a finished run. */
  finished(flow: string, id: string): string {
    return `${this.results(shardOf(id))}${joined(flow, id)}`;
  }

  get allWholeInputs(): string {
    return `${this.prefix}input/`;
  }

  /** Input of a failed or cancelled run, if it is too large for the record. */
  wholeInput(flow: string, id: string): string {
    return `${this.allWholeInputs}${shardOf(id)}/${joined(flow, id)}`;
  }

  /** Rows of kit_runs that wait for the database. */
  get deferredRows(): string {
    return `${this.prefix}rows/`;
  }

  /** Leased marks of the shards whose runs were compared with their copies. See restores.ts. */
  get marks(): string {
    return `${this.prefix}l/compared/`;
  }

  get schedules(): string {
    return `${this.prefix}c/`;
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
    return this.isInCell ? `${this.prefix}cell/o` : `${this.prefix}o`;
  }

  /** Topics with which the service has started in all of its cells, and the place of this cell. */
  get admitted(): string {
    return `${this.prefix}cell/admitted`;
  }

  /** Exists if the service must not start in this cluster: see moved-mark.ts. */
  get moved(): string {
    return `${this.prefix}moved`;
  }

  /** Exists if this cluster takes no work from processes that use it as their only cluster. */
  get movedToCells(): string {
    return `${this.prefix}moved-to-cells`;
  }

  /** Copies of the settings that the service reads, in each cell except the home cell. */
  get settingCopies(): string {
    return `${this.prefix}cell/settings/`;
  }

  /** Position of the first commit of the last relay without a database. */
  get publishedWithoutDatabase(): string {
    return `${this.prefix}without-database`;
  }

  /** Outbox of a service without a database. */
  get outbox(): string {
    return `${this.prefix}i/`;
  }

  /** Topics that the service has published. */
  get topics(): string {
    return `${this.prefix}t/`;
  }

  topic(name: string): string {
    return this.topics + encodeURIComponent(name);
  }

  /** Parked events of all shards. */
  get allParked(): string {
    return `${this.prefix}p/`;
  }

  parked(shard: number): string {
    return `${this.allParked}${shard}/`;
  }

  parkedEvent(shard: number, topic: string, key: string, position: number): string {
    return `${this.parked(shard)}${joined(topic, key)}/${sortable(position)}`;
  }

  /** Requests of operators to replay or drop parked events. */
  get requests(): string {
    return `${this.prefix}q/`;
  }

  request(shard: number, topic: string, key: string, position: number): string {
    return `${this.requests}${shard}/${joined(topic, key)}/${sortable(position)}`;
  }

  get settings(): string {
    return `${this.prefix}s/`;
  }

  setting(name: string): string {
    return this.settings + encodeURIComponent(name);
  }

  get fallbacks(): string {
    return `${this.prefix}fallback/`;
  }

  /** Last valid value of a setting that this service reads, after an invalid one was stored. */
  fallback(service: string, setting: string): string {
    return this.fallbacks + joined(service, setting);
  }

  /** Open circuit breakers of HTTP clients, by client and instance. */
  get breakers(): string {
    return `${this.prefix}b/`;
  }

  breaker(client: string, instance: string): string {
    return this.breakers + joined(client, instance);
  }

  /** Last invalidation of each cache. */
  get caches(): string {
    return `${this.prefix}v/`;
  }

  cache(name: string): string {
    return this.caches + encodeURIComponent(name);
  }

  /** Shared state of a rate limit. */
  rateLimit(name: string): string {
    return `${this.prefix}r/${encodeURIComponent(name)}`;
  }
}

/** Keys of one topic. All begin with `kit/t/TOPIC/`. */
export class TopicKeys {
  readonly prefix: string;

  constructor(topic: string) {
    this.prefix = `kit/t/${encodeURIComponent(topic)}/`;
  }

  get allEvents(): string {
    return `${this.prefix}e/`;
  }

  /** Events of a shard, ordered by position. */
  events(shard: number): string {
    return `${this.allEvents}${shard}/`;
  }

  event(shard: number, position: number): string {
    return `${this.events(shard)}${sortable(position)}`;
  }

  /** Positions of all subscribers. */
  get allPositions(): string {
    return `${this.prefix}c/`;
  }

  /** Positions of a subscriber, one for each shard. */
  positions(subscriber: string): string {
    return `${this.allPositions}${encodeURIComponent(subscriber)}/`;
  }

  position(subscriber: string, shard: number): string {
    return `${this.positions(subscriber)}${shard}`;
  }

  /** Names of the subscribers that the publisher has stored in its database. */
  get subscribers(): string {
    return `${this.prefix}subscribers`;
  }

  /** Schemas and publisher of a topic that a service has declared in `publishes`. */
  get schema(): string {
    return `${this.prefix}schema`;
  }

  /** Publisher of a topic without declaration. */
  get publisher(): string {
    return `${this.prefix}publisher`;
  }

  /** Highest position up to which events were deleted before all subscribers had released them. */
  get deletedEarly(): string {
    return `${this.prefix}deleted`;
  }

  /** Exists in each cell if the publisher runs on several cells. */
  get onCells(): string {
    return `${this.prefix}cells`;
  }

  /** Newest position in all shards, and the publishing service. */
  get last(): string {
    return `${this.prefix}last`;
  }
}
