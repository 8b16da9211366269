/** Reference model: the effects of a program in a process that never fails. It knows no journal. */
import { HOUR_MS, receiptOf } from './books.ts';
import type { Booking, Reversal } from './books.ts';
import { excused } from './excuses.ts';
import { elsewhere, noteOf, sideOf } from './flow-code.ts';
import { childHours, isChild, isCounted } from './programs.ts';
import type { Program, ProgramNode, StepNode } from './programs.ts';

export interface Observed {
  readonly state: string;
  readonly startedAt: number;
  /** Round of `continueAsNew` in which the run has ended. Null if its record does not tell. */
  readonly round: number | null;
  readonly bookings: readonly Booking[];
  readonly reversals: readonly Reversal[];
}

/** A process may see the time some milliseconds after the kit. */
const SLACK_MS = 1000;

/** Follows a program, and computes the earliest time of each effect from the effects before it. */
class Walk {
  readonly steps = new Map<string, StepNode & { readonly notBefore: number; readonly round: number }>();
  /** Message, or effect of a child that waits → earliest time at which the wait can give up. */
  readonly timeouts = new Map<string, number>();
  end: 'finished' | 'failed' | null = null;
  results = 0;
  round = 0;
  readonly endsAt: number;
  readonly #bookings: readonly Booking[];
  readonly #reversals: readonly Reversal[];

  constructor(program: Program, { startedAt = 0, bookings = [], reversals = [] }: Partial<Observed> = {}) {
    this.#bookings = bookings;
    this.#reversals = reversals;
    this.endsAt = this.#all(program, startedAt);
    this.end ??= 'finished';
  }

  #all(nodes: Program, from: number): number {
    return nodes.reduce((time, node) => (this.end === null ? this.#one(node, time) : time), from);
  }

  /**
   * Of two branches that are both right, the run must have taken only one. A cancel may come
   * between the begin of a step and its effect, so that only the undo shows the branch.
   */
  #isTaken({ effect }: StepNode): boolean {
    return [...this.#bookings, ...this.#reversals].some((each) => each.effect === effect);
  }

  #one(node: ProgramNode, time: number): number {
    switch (node.type) {
      case 'step': {
        const notBefore = time + childHours(node) * HOUR_MS;
        this.steps.set(node.effect, { ...node, notBefore, round: this.round });
        if (node.child === 'waits') this.timeouts.set(node.effect, time + (node.deadlineHours ?? 2) * HOUR_MS);
        if (node.trouble === 'undelivered') time += node.deadlineHours! * HOUR_MS;
        if (/declined|undelivered/u.test(node.trouble ?? '')) this.end = 'failed';
        else if (isCounted(node)) this.results++;
        if (node.trouble === 'bad card') return this.#one(elsewhere(node), time);
        // The first booking counts: a transaction that a failover has lost may be repeated.
        const times = this.#bookings.filter(({ effect }) => effect === node.effect).map(({ at }) => at);
        return times.length === 0 ? Math.max(notBefore, time) : Math.max(notBefore, Math.min(...times));
      }
      case 'sleep':
        return time + node.hours * HOUR_MS;
      case 'wait': {
        const due = time + node.hours * HOUR_MS;
        this.timeouts.set(node.message, due);
        if (node.isNeeded && !node.isSent) this.end = 'failed';
        const hasCome = node.isSent || (node.isLate === true && this.#isTaken(noteOf(node.message, true)));
        const ended = hasCome ? time : due;
        return node.isNeeded ? ended : this.#one(noteOf(node.message, hasCome), ended);
      }
      case 'coin':
        return this.#one(sideOf(node.id, this.#isTaken(sideOf(node.id, true))), time);
      case 'continue':
        this.round++;
        this.results = 0;
        return time;
      case 'parallel':
        return Math.max(...node.branches.map((branch) => this.#all(branch, time)));
      case 'throw':
      case 'bug':
      case 'return':
        this.end = node.type === 'return' ? 'finished' : 'failed';
        return time;
      case 'cache':
      case 'mark':
        return time;
    }
  }
}

/** Returns the hours that a program takes if its messages come at once. */
export function hoursOf(program: Program): number {
  return new Walk(program).endsAt / HOUR_MS;
}

/** Returns the hours after the start at which each wait gives up at the earliest. */
export function timeoutsOf(program: Program): ReadonlyMap<string, number> {
  return new Map([...new Walk(program).timeouts].map(([message, ms]) => [message, ms / HOUR_MS]));
}

/**
 * Returns what is wrong with a run that has followed this program. A cancelled run may have stopped
 * anywhere.
 */
export function faultsOf(program: Program, run: Observed): string[] {
  const walk = new Walk(program, run);
  const isCancelled = run.state === 'cancelled';
  const faults = isCancelled || run.state === walk.end ? [] : [`the run is ${run.state}, not ${walk.end}`];
  const lastRound = run.round ?? walk.round;
  if (!isCancelled && lastRound !== walk.round) faults.push(`the run has ended in round ${lastRound}`);
  for (const { effect } of [...run.bookings, ...run.reversals]) {
    // The old code cannot know whether the new code has executed an added step.
    const isAdded = effect === 'new' && run.bookings.filter((each) => each.effect === effect).length <= 1;
    if (!walk.steps.has(effect) && !excused('Code changes without a version', isAdded))
      faults.push(`${effect} is booked, but no part of the run`);
  }
  // After a point of no return, a throw holds the run, so its open steps go on.
  const mayBeHeld = walk.steps.values().some(({ payment, round }) => payment === 'irreversible' && round === lastRound);
  for (const [effect, { form, hasUndo, trouble, notBefore, round }] of walk.steps) {
    const all = run.bookings.filter((booking) => booking.effect === effect);
    const kept = all.filter(({ isLost }) => !excused('A failover loses a transaction', isLost));
    const undos = run.reversals.filter((reversal) => reversal.effect === effect);
    // A round that has continued as new stays.
    const isPast = round < lastRound;
    const isUndone = hasUndo && run.state !== 'finished' && !isPast;
    if (kept.length > 1) faults.push(`${effect} is booked ${kept.length} times`);
    const mayLack = /declined|bad card|throttled|undelivered/u.test(trouble ?? '') || (isCancelled && !isPast);
    if (all.length === 0 && !mayLack) faults.push(`${effect} is missing`);
    if (all.length > 0 && trouble === 'throttled' && !hasUndo && !mayBeHeld)
      faults.push(`${effect} is retried after the throw`);
    if (all.some(({ at }) => at < notBefore - SLACK_MS)) faults.push(`${effect} is booked too early`);
    // A step without an effect may get its undo, unless it is a transaction.
    const isVoid = all.length === 0 && undos.every(({ result }) => result === undefined);
    // A cancelled child undoes its own step.
    const mayUndo = isUndone || (isCancelled && !isPast && isChild({ form }));
    if (undos.length > (mayUndo ? 1 : 0) || (!isVoid && isUndone && undos.length !== kept.length)) {
      faults.push(`${effect} is booked ${kept.length} times, and undone ${undos.length} times`);
    }
    for (const { result, results } of undos) {
      if (kept.length > 0 && result !== receiptOf(effect)) faults.push(`the undo of ${effect} lacks its result`);
      if (!isCancelled && results !== null && results !== walk.results) {
        faults.push(`the undo of ${effect} has seen ${results} of ${walk.results} results`);
      }
    }
  }
  return faults;
}

/**
 * Returns a booking that comes long after the cancel. A step that an earlier owner may have begun
 * is repeated just before its undo, and undos take turns. So for a booking that is undone, the time
 * counts from the undo before it, which a provider may have held up for an hour.
 */
export function lateBooking(run: Observed, cancelledAt: number, undoneAt: readonly number[]): Booking | undefined {
  return run.bookings.find(({ effect, at }) => {
    const isUndone = run.reversals.some((reversal) => reversal.effect === effect);
    return at > Math.max(cancelledAt, ...undoneAt.filter((time) => isUndone && time <= at)) + HOUR_MS / 2;
  });
}
