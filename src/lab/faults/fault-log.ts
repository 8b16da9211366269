/** FaultLog keeps the injected faults with their times, and knows which are still active. */
import type { Fault, Mark } from '../types.ts';

/** A fault in the result of a run. All times are in ms since the start of the load. */
export interface FaultRecord {
  /** Kind of the fault, such as `pause-holder`. */
  readonly nemesis: string;
  readonly what: string;
  /** Names of the affected instances and nodes. */
  readonly targets: readonly string[];
  readonly startMs: number;
  /** Start and end of the healing. */
  readonly healMs: number;
  readonly healedMs: number;
}

interface Entry {
  readonly nemesis: string;
  readonly fault: Fault;
  readonly startedAt: number;
  healAt: number;
  healedAt: number;
  heal(): Promise<void>;
}

export class FaultLog {
  readonly #entries: Entry[] = [];

  get hasActive(): boolean {
    return this.#entries.some(({ healedAt }) => healedAt === Infinity);
  }

  /** Whether a fault is active whose healing has not begun. */
  get hasLasting(): boolean {
    return this.#entries.some(({ healAt }) => healAt === Infinity);
  }

  /** Returns the fault with a `heal` that notes its times, and that may be called again. */
  add(nemesis: string, startedAt: number, fault: Fault): Fault {
    let healing: Promise<void> | null = null;
    const healOnce = async (): Promise<void> => {
      entry.healAt = performance.now();
      try {
        await fault.heal();
      } finally {
        entry.healedAt = performance.now();
      }
    };
    const heal = (): Promise<void> => (healing ??= healOnce());
    const entry = {
      nemesis,
      fault,
      startedAt: fault.startedAt ?? startedAt,
      healAt: Infinity,
      healedAt: Infinity,
      heal,
    };
    this.#entries.push(entry);
    return { what: fault.what, heal };
  }

  async healAll(): Promise<void> {
    await Promise.all(this.#entries.filter(({ healedAt }) => healedAt === Infinity).map((entry) => entry.heal()));
  }

  /** Returns the faults that were active after `since`, with their times counted from it. */
  records(since: number): FaultRecord[] {
    const now = performance.now();
    const ms = (at: number): number => Math.max(0, Math.min(at, now) - since);
    return this.#entries
      .filter(({ healedAt }) => healedAt > since)
      .map(({ nemesis, fault: { what, targets = [] }, startedAt, healAt, healedAt }) => {
        return { nemesis, what, targets, startMs: ms(startedAt), healMs: ms(healAt), healedMs: ms(healedAt) };
      });
  }

  marks(): Mark[] {
    return this.#entries.flatMap(({ fault }) => fault.marks ?? []);
  }
}
