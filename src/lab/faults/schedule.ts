/**
 * Schedule of the faults, chosen by the seed: one at a time, or two of different layers. Each lasts
 * for a while and is followed by a pause, so that the recovery is checked before the next fault.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { KvorumError, messageOf } from '../../errors.ts';
import { Violation, type Chance, type Fault, type Lab, type ListedNemesis } from '../types.ts';
import type { FaultLog } from './fault-log.ts';

export interface Counted {
  injected: number;
  /** Number of times that the fault could not be applied. */
  passed: number;
}

type Range = readonly [fromMs: number, toMs: number];

export interface Pacing {
  /** Null: one round, in which each nemesis has its turns. */
  readonly totalMs: number | null;
  /** Time before the first fault. */
  readonly quietMs: number;
  /** Length of a fault. */
  readonly holdMs: Range;
  /** Pause after a fault. */
  readonly gapMs: Range;
  /** Chance that a second fault overlaps the first. */
  readonly pairChance: number;
  /** Runs before a nemesis begins to aim. */
  readonly beforeFault?: () => void;
  /** Runs after the pause that follows a fault. */
  readonly afterFault?: () => Promise<void>;
}

export interface ScheduleOptions extends Pacing {
  readonly lab: Lab;
  readonly nemeses: readonly ListedNemesis[];
  readonly chance: Chance;
  readonly faults: FaultLog;
  readonly signal: AbortSignal;
  /** Reports an error of an injection or a healing. */
  readonly failed: (error: Error) => void;
}

/** Maximum number of turns of a nemesis that can do nothing. */
const MAX_TURNS = 4;

export class Schedule {
  readonly counts = new Map<string, Counted>();
  readonly #options: ScheduleOptions;
  /** Nemeses in random order, which have not had their turn in this round. */
  #pending: ListedNemesis[] = [];
  /** Time that each nemesis has taken in this round. */
  readonly #spentMs = new Map<ListedNemesis, number>();

  constructor(options: ScheduleOptions) {
    this.#options = options;
    for (const { nemesis } of options.nemeses) this.counts.set(nemesis.name, { injected: 0, passed: 0 });
  }

  /** Ends when the time is over and no fault is active. */
  async run(): Promise<void> {
    const { chance, nemeses, totalMs, quietMs, holdMs: holds, gapMs: gaps, pairChance, signal } = this.#options;
    const endMs = performance.now() + (totalMs ?? Infinity);
    const leftMs = (): number => endMs - performance.now();
    await this.#wait(quietMs);
    this.#beginRound();
    while (!signal.aborted && holds[0] + gaps[0] < leftMs()) {
      if (this.#pending.length === 0 && (totalMs === null || nemeses.length === 0)) break;
      const first = this.#next();
      const second = chance.chance(pairChance) ? this.#next(first) : null;
      const left = Math.max(holds[0], leftMs() - gaps[0]);
      const holdMs = (): number => Math.min(left, chance.between(...holds));
      const [firstMs, secondMs, laterMs] = [holdMs(), holdMs(), chance.between(0, 3000)];
      const startedAt = performance.now();
      this.#options.beforeFault?.();
      await Promise.all([
        this.#once(first, firstMs),
        ...(second === null ? [] : [this.#wait(Math.min(laterMs, left)).then(() => this.#once(second, secondMs))]),
      ]);
      await this.#wait(Math.min(chance.between(...gaps), leftMs()));
      if (!signal.aborted) await this.#options.afterFault?.();
      const spentMs = (this.#spentMs.get(first) ?? 0) + performance.now() - startedAt;
      this.#spentMs.set(first, spentMs);
      if (first.continues?.(spentMs) === true) this.#pending.push(first);
    }
    if (totalMs !== null) await this.#wait(leftMs());
  }

  #beginRound(): void {
    this.#spentMs.clear();
    this.#pending = this.#options.nemeses.flatMap((listed) => Array.from({ length: listed.turns ?? 1 }, () => listed));
  }

  async #once(listed: ListedNemesis, holdMs: number): Promise<void> {
    const { nemesis } = listed;
    const { lab, faults, signal } = this.#options;
    if (signal.aborted) return;
    const startedAt = performance.now();
    let fault: Fault | null;
    try {
      fault = await nemesis.inject(lab);
    } catch (error) {
      this.#problem(`${nemesis.name} could not be injected`, error);
      return;
    }
    const count = this.counts.get(nemesis.name);
    if (count !== undefined) count[fault === null ? 'passed' : 'injected']++;
    if (fault === null) {
      // The nemesis could do nothing now, so it gets another turn.
      const isDone = listed.continues !== undefined && count?.injected !== 0;
      if (!isDone && (count?.passed ?? 0) < MAX_TURNS) this.#pending.push(listed);
      return;
    }
    lab.log(`${nemesis.name}: ${fault.what}`);
    const logged = faults.add(nemesis.name, startedAt, fault);
    await this.#wait(listed.holdMs ?? holdMs);
    const healAt = performance.now();
    try {
      await logged.heal();
      lab.log(`${nemesis.name} over, ${((performance.now() - healAt) / 1000).toFixed(1)} s to heal`);
    } catch (error) {
      this.#problem(`${nemesis.name} (${fault.what}) could not be healed`, error);
    }
  }

  /**
   * Returns the next nemesis. If a fault is active, one of the two must be a network fault; null if
   * there is none.
   */
  #next(): ListedNemesis;
  #next(beside: ListedNemesis): ListedNemesis | null;
  #next(beside?: ListedNemesis): ListedNemesis | null {
    if (this.#pending.length === 0 && this.#options.totalMs !== null) this.#beginRound();
    const candidates = this.#pending.filter(
      ({ layer }) => beside === undefined || (layer === 'network') !== (beside.layer === 'network'),
    );
    if (candidates.length === 0) return null;
    const firsts = candidates.filter(({ isFirst }) => isFirst === true);
    const chosen = this.#options.chance.pick(firsts.length > 0 ? this.#withLeastTime(firsts) : candidates);
    this.#pending.splice(this.#pending.indexOf(chosen), 1);
    return chosen;
  }

  /**
   * Each nemesis with an open number of turns gets as much time as all those with a fixed number
   * together. So a quick fault, such as a lost answer, does not wait behind many long pauses.
   */
  #withLeastTime(candidates: readonly ListedNemesis[]): ListedNemesis[] {
    const commonMs = [...this.#spentMs].reduce(
      (sum, [{ continues }, ms]) => sum + (continues === undefined ? ms : 0),
      0,
    );
    const times = candidates.map((each) => (each.continues === undefined ? commonMs : (this.#spentMs.get(each) ?? 0)));
    return candidates.filter((_, at) => times[at] === Math.min(...times));
  }

  #problem(what: string, error: unknown): void {
    const text = `${what}: ${messageOf(error)}`;
    const failure = error instanceof Violation ? new Violation(text) : new Error(text, { cause: error });
    // An error with a code is meant for the user of the lab, and says enough.
    this.#options.failed(KvorumError.is(error) ? error : failure);
    this.#options.lab.log(text);
  }

  /** Shorter if the run ends. */
  async #wait(ms: number): Promise<void> {
    if (ms > 0) await delay(ms, undefined, { signal: this.#options.signal }).catch(() => undefined);
  }
}
