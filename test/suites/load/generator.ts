/**
 * Generates heavy load from a seed. Each call is within docs/reference/limits.md; only their sum is
 * heavy. See docs/internals/how-it-is-tested.md#heavy-load.
 */
import { seededRandom } from '../../support/random.ts';
import { ALL_KINDS, APIS, bytesOf, partOf, STOPPED_MEMBER } from './steps.ts';
import type { Action, ApiName, Delay, Keys, Kind, MemberIndex, Operation, Round, Step } from './steps.ts';

export interface LoadOptions {
  readonly seed: number;
  /** Default: all. */
  readonly kinds?: readonly Kind[];
  /**
   * Factor for the keys and bytes of each step, above 0 and at most 1 (the default). The numbers of
   * calls stay, so scale the memory budget and `logKeepBytes` of the members by the same factor.
   */
  readonly scale?: number;
}

export interface Load {
  /** Keys that must be filled before the first round. No step deletes them. */
  readonly stored: readonly Keys[];
  /** Rounds without an end. Each kind has one turn before any kind has its next one. */
  readonly rounds: Generator<Round, never>;
}

const MIB = 2 ** 20;
const STEPS_OF_ROUND = 3;
/** Written bytes after which a compaction is inserted, so that the quota is never reached. */
const HISTORY_BYTES = 400 * MIB;
const ETCD_ONLY: readonly Kind[] = ['sorting', 'keeping'];
const CATCH_UPS: readonly Kind[] = ['log-catch-up', 'snapshot-catch-up'];
/** Kinds that read the stored small values, and the stored large ones. */
const NEED_SMALL: readonly Kind[] = ['listing', 'sorting', 'read-only', 'ranges'];
const NEED_LARGE: readonly Kind[] = [
  'reading',
  'keeping',
  'read-only',
  'ranges',
  'slow-readers',
  'idle',
  'log-catch-up',
];
/** Kinds that need old revisions while they run. */
const NEED_HISTORY: readonly Kind[] = ['ranges', 'key-deletion', 'value-deletion', 'leases', 'slow-readers', 'idle'];
/** Kinds whose entries may push those of a stopped follower out of the log. */
const FILL_LOG: readonly Kind[] = ['value-deletion', 'slow-readers', 'puts', 'snapshot-catch-up'];

export function generateLoad({ seed, kinds = ALL_KINDS, scale = 1 }: LoadOptions): Load {
  if (!(scale > 0 && scale <= 1)) throw new RangeError(`the scale must be above 0 and at most 1, not ${scale}`);
  if (kinds.length === 0) throw new RangeError('a load needs at least one kind');
  const generator = new LoadGenerator(seed, scale);
  const stored = [
    ...(kinds.some((kind) => NEED_SMALL.includes(kind)) ? [generator.small] : []),
    ...(kinds.some((kind) => NEED_LARGE.includes(kind)) ? [generator.large] : []),
  ];
  return { stored, rounds: generator.rounds([...new Set(kinds)]) };
}

/** Bytes that an action adds to the store, until a compaction drops what it has replaced. */
export function writtenBytes(action: Action): number {
  if (action.type === 'fill' || action.type === 'puts' || action.type === 'lease') return bytesOf(action.keys);
  if (action.type !== 'transactions') return 0;
  const writes = action.operations.filter(({ type }) => type === 'put' || type === 'keep');
  return action.calls * writes.reduce((sum, { keys }) => sum + bytesOf(keys), 0);
}

function excludes(a: Kind, b: Kind): boolean {
  return (a === 'compaction' && NEED_HISTORY.includes(b)) || (a === 'log-catch-up' && FILL_LOG.includes(b));
}

class LoadGenerator {
  readonly small: Keys;
  readonly large: Keys;
  readonly #random: () => number;
  readonly #scale: number;
  /** APIs that each kind has not used yet in its present cycle. */
  readonly #apis = new Map<Kind, ApiName[]>();

  constructor(seed: number, scale: number) {
    this.#random = seededRandom(seed);
    this.#scale = scale;
    this.small = this.#manyKeys('small/', 20_000);
    this.large = this.#largeValues('large/', 200, 500_000);
  }

  *rounds(kinds: readonly Kind[]): Generator<Round, never> {
    let historyBytes = 0;
    for (;;) {
      const waiting = this.#shuffled(kinds);
      while (waiting.length > 0) {
        const chosen: Kind[] = [];
        for (const kind of Array.from(waiting)) {
          if (chosen.length === STEPS_OF_ROUND) break;
          if (chosen.some((other) => excludes(kind, other) || excludes(other, kind))) continue;
          chosen.push(...waiting.splice(waiting.indexOf(kind), 1));
        }
        const hasStop = chosen.some((kind) => CATCH_UPS.includes(kind));
        const round = chosen.map((kind) => this.#step(kind, hasStop));
        yield round;
        for (const action of round.flatMap(({ actions }) => actions)) historyBytes += writtenBytes(action);
        if (historyBytes < HISTORY_BYTES * this.#scale) continue;
        historyBytes = 0;
        yield [{ ...this.#place('compaction', false), actions: [{ type: 'compact' }] }];
      }
    }
  }

  #place(kind: Kind, hasStop: boolean): Omit<Step, 'actions'> {
    const unused = this.#apis.get(kind) ?? [];
    if (unused.length === 0) {
      unused.push(...this.#shuffled(APIS.filter((api) => api !== 'http' || !ETCD_ONLY.includes(kind))));
      this.#apis.set(kind, unused);
    }
    return { kind, api: unused.pop()!, member: this.#between(0, hasStop ? STOPPED_MEMBER - 1 : 2) as MemberIndex };
  }

  #step(kind: Kind, hasStop: boolean): Step {
    const place = this.#place(kind, hasStop);
    return { ...place, actions: this.#actions(kind, place.api) };
  }

  #actions(kind: Kind, api: ApiName): Action[] {
    const put: Operation = { type: 'put', keys: { prefix: `${kind}/`, first: 0, count: 1, valueBytes: 16 } };
    switch (kind) {
      case 'listing':
        return [this.#listing(api, [put])];
      case 'sorting':
        return [this.#sorting([put])];
      case 'reading':
        return [this.#reading([put])];
      case 'keeping': {
        const operations: Operation[] = [{ type: 'keep', keys: this.#someLarge(this.#between(32, 64)) }];
        return [{ type: 'transactions', calls: this.#between(8, 20), operations }];
      }
      case 'read-only': {
        const choice = this.#between(0, api === 'http' ? 1 : 2);
        return [choice === 0 ? this.#listing(api, []) : choice === 1 ? this.#reading([]) : this.#sorting([])];
      }
      case 'ranges':
        return [
          { type: 'ranges', calls: this.#between(3, 10), keys: this.large },
          { type: 'ranges', calls: this.#between(10, 40), keys: this.small },
        ];
      case 'key-deletion':
        return this.#deletion(this.#manyKeys(`${kind}/`, this.#between(20_000, 100_000)), this.#between(10, 40));
      case 'value-deletion':
        return this.#deletion(this.#largeValues(`${kind}/`, this.#between(30, 60), 500_000), this.#between(10, 40));
      case 'leases': {
        const keys = this.#manyKeys(`${kind}/`, this.#between(10_000, 50_000));
        return [
          { type: 'watches', calls: this.#between(1, 5), prefix: keys.prefix },
          { type: 'lease', keys, ttlMs: 10_000, end: this.#random() < 0.5 ? 'revoke' : 'expiry' },
        ];
      }
      case 'compaction': {
        const fill: Action = { type: 'fill', keys: this.#manyKeys(`${kind}/`, 10_000) };
        return [...Array.from({ length: this.#between(3, 10) }, () => fill), { type: 'compact' }];
      }
      case 'slow-readers': {
        const keys = this.#largeValues(`${kind}/`, this.#between(20, 40), 500_000);
        return [
          { type: 'watches', calls: this.#between(10, 40), prefix: keys.prefix, delay: this.#delay() },
          { type: 'fill', keys },
          { type: 'ranges', calls: this.#between(3, 8), keys: this.large, delay: this.#delay() },
        ];
      }
      case 'idle': {
        const [silent, calls] = [this.#between(500, 2000), this.#between(100, 300)];
        return [{ type: 'idle', silent, calls, keys: this.#someLarge(6), forMs: this.#between(3000, 8000) }];
      }
      case 'puts':
        return [0, 1, 2].map(() => ({ type: 'puts', keys: this.#largeValues(`${kind}/`, this.#between(30, 60), MIB) }));
      case 'log-catch-up':
        return [{ type: 'stop' }, this.#reading([put]), { type: 'restart', from: 'log' }];
      case 'snapshot-catch-up': {
        // Three times 50 MB are more than twice the log that is kept for a follower.
        const fill: Action = { type: 'fill', keys: this.#largeValues(`${kind}/`, 100, 500_000) };
        return [{ type: 'stop' }, fill, fill, fill, { type: 'restart', from: 'snapshot' }];
      }
    }
  }

  #listing(api: ApiName, writes: readonly Operation[]): Action {
    const limit = api === 'http' ? Math.min(1000, this.small.count) : this.small.count;
    const operations: Operation[] = [...writes, { type: 'range', keys: this.small, limit }];
    return { type: 'transactions', calls: this.#between(100, 200), operations };
  }

  /** Many transactions that ask for the newest key, or a few that come near the limit of work. */
  #sorting(writes: readonly Operation[]): Action {
    const keys = this.small;
    const [calls, times, operation] = this.#pick<[number, number, Operation]>([
      [this.#between(100, 300), 1, { type: 'range', keys, limit: 1, sort: 'modRevision' }],
      [this.#between(2, 6), 5, { type: 'range', keys, limit: 1, sort: 'value' }],
      [this.#between(2, 6), 95, { type: 'compare', keys }],
    ]);
    return { type: 'transactions', calls, operations: [...writes, ...Array.from({ length: times }, () => operation)] };
  }

  #reading(writes: readonly Operation[]): Action {
    const operations: Operation[] = [...writes, { type: 'get', keys: this.#someLarge(this.#between(8, 14)) }];
    return { type: 'transactions', calls: this.#between(50, 120), operations };
  }

  #deletion(keys: Keys, watchers: number): Action[] {
    return [
      { type: 'fill', keys },
      { type: 'watches', calls: watchers, prefix: keys.prefix },
      { type: 'delete', prefix: keys.prefix },
    ];
  }

  #delay(): Delay {
    return { pace: this.#pick(['slow', 'stalled']), forMs: this.#between(3000, 10_000) };
  }

  #manyKeys(prefix: string, count: number): Keys {
    return { prefix, first: 0, count: Math.ceil(count * this.#scale), valueBytes: 100 };
  }

  #largeValues(prefix: string, count: number, valueBytes: number): Keys {
    return { prefix, first: 0, count, valueBytes: Math.ceil(valueBytes * this.#scale) };
  }

  #someLarge(count: number): Keys {
    return partOf(this.large, this.#between(0, this.large.count - count), count);
  }

  /** Both ends are included. */
  #between(least: number, most: number): number {
    return least + Math.floor(this.#random() * (most - least + 1));
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#between(0, items.length - 1)]!;
  }

  #shuffled<T>(items: readonly T[]): T[] {
    const rest = [...items];
    return items.flatMap(() => rest.splice(this.#between(0, rest.length - 1), 1));
  }
}
