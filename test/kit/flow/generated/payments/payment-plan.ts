/** Plans a world of payments: the faults of its hours, and its orders with their providers. */
import { Random } from '../../../../../src/testing/index.ts';

/**
 * Fault of a single request. The provider books and then fails (`broken`, `500`), books or even
 * receives it only after the caller's time limit (`slow`, `delayed`), or does not book it.
 */
export type Mishap = 'broken' | '500' | 'slow' | 'delayed' | 'unreachable' | '503' | '429' | 'expired token';

/** A call of a provider, and how that provider behaves. */
export interface Call {
  /** `http`: `httpClient`. `sdk`: another client, with the key. `keyless`: one without it. */
  readonly client: 'http' | 'sdk' | 'keyless';
  /** Hours for which the provider recognizes a repetition. With 0, it books each request. */
  readonly memoryHours: number;
  /** Status for a repetition of a finished request. With 200, it has the first response. */
  readonly duplicate: 200 | 400 | 422;
  /** Status for a repetition of a request that is still in progress. */
  readonly concurrent: 400 | 409 | 422;
  /** Of the first requests. */
  readonly mishaps: readonly Mishap[];
  readonly retryFor?: string | undefined;
}

export interface Refund extends Call {
  /** The undo does nothing without the result of its step. Otherwise it names the order. */
  readonly needsReceipt: boolean;
}

export interface Payment {
  readonly type: 'payment';
  readonly name: string;
  readonly charge: Call;
  readonly refund?: Refund | undefined;
  readonly isIrreversible?: boolean;
  readonly isDeclined?: boolean;
  readonly attempts?: number | undefined;
  readonly timeout?: string | undefined;
  /** Other work of the step. A `token` is fetched with a write, unless the process has one. */
  readonly before?: 'token' | 'read' | 'sleep' | undefined;
  readonly after?: 'read' | 'step' | 'typo' | undefined;
  /** The flow catches each error of the step, and charges this card. */
  readonly otherCard?: Payment | undefined;
}

export interface Children {
  readonly type: 'children';
  readonly name: string;
  /** With one program, the call is `run.child`. */
  readonly programs: readonly Row[];
  readonly refund?: Refund | undefined;
  readonly isCaught: boolean;
}

export type OrderNode =
  | Payment
  | Children
  /** `isFragile`: it fails during a bad migration. */
  | { readonly type: 'tx'; readonly name: string; readonly hasUndo: boolean; readonly isFragile: boolean }
  /** A step without an effect, which fails during a bad migration. */
  | { readonly type: 'lookup' | 'mail'; readonly name: string }
  | { readonly type: 'sleep'; readonly name: string; readonly ms: number }
  | { readonly type: 'parallel'; readonly branches: readonly Row[] }
  /** The row races a sleep. If the sleep wins, the flow throws. */
  | { readonly type: 'deadline'; readonly name: string; readonly ms: number; readonly row: Row }
  /** `typo`: a TypeError in the code of a bad deploy. */
  | { readonly type: 'throw' | 'typo' };

export type Row = readonly OrderNode[];

export interface OrderCase {
  readonly id: string;
  readonly program: Row;
  readonly startHour: number;
  /** The case meets the conditions under which no run may need an operator. */
  readonly isSelfHealing: boolean;
  /** Hour, and the number of faults in that hour that come before the cancel. */
  readonly cancel: { readonly hour: number; readonly turn: number; readonly isOfChild?: boolean } | null;
  /** `named`: the operator also repeats the steps that the refusal of a restart names. */
  readonly restart: 'plain' | 'named' | null;
  /** The operator waives the refunds after a point of no return. */
  readonly waives: boolean;
}

/**
 * - `typo`: a deploy of code with mistakes. Each later process has the correction.
 * - `side by side`: a second instance takes half of the shards.
 * - `partition`: the instance loses the cluster, and still reaches the providers.
 * - `outage`: the cluster is down for 20 s.
 * - `restore`: the cluster goes back to the time before the burst.
 */
export type Fault =
  | 'crash'
  | 'handoff'
  | 'typo'
  | 'side by side'
  | 'partition'
  | 'outage'
  | 'database away'
  | 'restore';

export interface Hour {
  /** Each comes `afterMs` after a burst of work. */
  readonly faults: readonly { readonly fault: Fault; readonly afterMs: number }[];
  /** Lasts until the next hour. After `days off`, that begins 30 hours later. */
  readonly trouble?: 'bank outage' | 'cluster outage' | 'migration' | 'days off' | undefined;
  /** The processes that start in this hour have the kit of the last release. */
  readonly isReleased?: boolean;
}

export interface PaymentPlan {
  readonly seed: number;
  readonly cells: number;
  readonly hours: readonly Hour[];
  readonly cases: readonly OrderCase[];
}

const FAULTS = [
  ...(['crash', 'crash', 'crash', 'handoff', 'handoff', 'typo'] as const),
  ...(['side by side', 'partition', 'outage', 'database away', 'restore'] as const),
];
const TROUBLES = ['bank outage', 'cluster outage', 'migration', 'days off'] as const;
const MISHAPS = ['broken', 'broken', '500', 'slow', 'delayed', 'unreachable', '503', '429'] as const;
export const HOUR_MS = 3_600_000;

/** `hasRelease`: the world begins with the last release, upgrades, rolls back, and upgrades. */
export function planPayments(seed: number, count: number, { hasRelease = false, length = 6 } = {}): PaymentPlan {
  const random = new Random(seed);
  const hours = Array.from({ length }, (_, hour): Hour => ({
    faults: Array.from({ length: random.between(1, 3) }, () => ({
      fault: random.pick(FAULTS),
      afterMs: random.between(0, random.pick([30, 300, 300, 3000, 15_000])),
    })),
    trouble: hour % 2 === 1 ? TROUBLES[(seed + (hour - 1) / 2) % TROUBLES.length] : undefined,
    isReleased: hasRelease && hour % 4 === 0,
  }));
  const cases = Array.from({ length: count }, (_, i) => planOrder(random.fork(), `order-${i}`, length));
  return { seed, cells: seed % 3 === 0 ? 2 : 1, hours, cases };
}

function planOrder(random: Random, id: string, hours: number): OrderCase {
  const isSelfHealing = random.chance(0.3);
  const startHour = random.between(0, hours - 1);
  const hour = Math.min(hours - 1, startHour + random.pick([0, 0, 0, 1, 2]));
  return {
    id,
    program: new OrderWriter(random, isSelfHealing).write(0),
    startHour,
    isSelfHealing,
    cancel:
      !isSelfHealing && random.chance(0.45)
        ? { hour, turn: random.between(0, 2), isOfChild: random.chance(0.3) }
        : null,
    restart: random.pick(['plain', 'plain', 'named', null] as const),
    waives: random.chance(0.5),
  };
}

class OrderWriter {
  readonly #random: Random;
  readonly #isSelfHealing: boolean;
  #count = 0;

  constructor(random: Random, isSelfHealing: boolean) {
    this.#random = random;
    this.#isSelfHealing = isSelfHealing;
  }

  write(depth: number): Row {
    const row = Array.from({ length: this.#random.between(1, depth === 0 ? 4 : 2) }, () => this.#node(depth));
    return this.#random.chance(depth === 0 ? 0.3 : 0.12) ? [...row, { type: 'throw' }] : row;
  }

  #node(depth: number): OrderNode {
    const random = this.#random;
    const kind = random.between(depth < 2 ? 0 : 22, 99);
    const name = `n${++this.#count}`;
    if (kind < 3) return { type: 'deadline', name, ms: random.pick([100, 5000]), row: this.write(depth + 1) };
    if (kind < 12) return { type: 'parallel', branches: [this.write(depth + 1), this.write(depth + 1)] };
    if (kind < 22) {
      const programs = Array.from({ length: random.pick([1, 1, 2]) }, () => this.write(depth + 1));
      const refund = random.chance(0.4) ? this.#refund(undefined) : undefined;
      return { type: 'children', name, programs, refund, isCaught: random.chance(0.25) };
    }
    if (kind < 30) return { type: 'sleep', name, ms: random.pick([100, 2000, HOUR_MS / 2]) };
    if (kind < 38) return { type: 'tx', name, hasUndo: random.chance(0.5), isFragile: this.#isRisky(0.6) };
    if (kind < 41) return { type: 'mail', name };
    if (kind < 48 && !this.#isSelfHealing) return kind < 45 ? { type: 'lookup', name } : { type: 'typo' };
    return { ...this.#payment(name), otherCard: random.chance(0.35) ? this.#payment(`${name}b`) : undefined };
  }

  #isRisky(chance: number): boolean {
    return !this.#isSelfHealing && this.#random.chance(chance);
  }

  #payment(name: string): Payment {
    const random = this.#random;
    const attempts = this.#isRisky(0.3) ? random.pick([1, 1, 3]) : undefined;
    const charge = this.#call(attempts);
    const guard = random.pick(['undo', 'undo', 'irreversible', charge.client === 'keyless' ? 'undo' : 'key'] as const);
    return {
      type: 'payment',
      name,
      charge,
      refund: guard === 'undo' ? this.#refund(attempts === 1 ? 1 : undefined) : undefined,
      isIrreversible: guard === 'irreversible',
      isDeclined: random.chance(0.1),
      attempts,
      timeout: random.chance(0.2) ? '5s' : undefined,
      before: this.#isRisky(0.3)
        ? random.pick([charge.client === 'keyless' ? 'read' : 'token', 'read', 'sleep'] as const)
        : undefined,
      after: this.#isRisky(0.2) ? random.pick(['read', 'step', 'typo'] as const) : undefined,
    };
  }

  #refund(attempts: number | undefined): Refund {
    return { ...this.#call(attempts), needsReceipt: this.#random.chance(0.6) };
  }

  /** The options are true to the provider: they permit only repetitions that it recognizes. */
  #call(attempts: number | undefined): Call {
    const random = this.#random;
    const client = this.#isRisky(0.25) ? 'keyless' : random.pick(['http', 'sdk'] as const);
    const retryFor = attempts !== 1 && this.#isRisky(0.2) ? '1h' : undefined;
    const isOnce = attempts === 1 || (client === 'keyless' && attempts === undefined && retryFor === undefined);
    const mishap = (): Mishap => (this.#isRisky(0.2) ? 'expired token' : random.pick(MISHAPS));
    return {
      client,
      memoryHours: isOnce ? 0 : retryFor === undefined ? 24 : 3,
      duplicate: this.#isRisky(0.25) ? random.pick([400, 422] as const) : 200,
      concurrent: random.pick([409, 400, 422] as const),
      mishaps: Array.from({ length: random.pick([0, 0, 1, 1, 2, 4]) }, mishap),
      retryFor,
    };
  }
}
