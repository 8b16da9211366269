/**
 * Positions is the list of what a replay has to repeat, and of how far it has come.
 *
 * Each step, wait and sleep of the journal is a "position". The function "asks for" a position when
 * it makes that call again. Suppose that the journal has the finished step `charge` and the open
 * wait `wait/packed/1`. Both begin as `unasked`, and the result of `charge` is `owed`. The replay
 * is over when both lists are empty.
 *
 * Calls with `added`, calls inside of a step, and calls that the code declares as `removed` are no
 * positions. Neither are some entries of early releases, because an upgrade must hold no run.
 * But an added call is a position once later results may depend on it.
 */
import { isOpenWait } from '../../record/describe-run.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';
import type { StoredMessage } from '../../stored/records.ts';
import { isElapsed, isWaitName, kindOf } from './wait-names.ts';

export type NamedEntry = readonly [name: string, entry: JournalEntry];

export class Positions {
  /** Steps and waits that earlier owners have begun, whether they are positions or not. */
  readonly begun = new Set<string>();
  /** Positions that the function has not asked for. */
  readonly unasked = new Set<string>();
  /** Positions whose result the function has not got → order of the result. In that order. */
  readonly owed = new Map<string, number>();
  /** Like `unasked`, for the steps and messages of the first release. */
  readonly olderUnasked = new Set<string>();
  /** Waits in which an older version has left the run, until the function asks for them. */
  readonly olderWaits = new Set<string>();
  /**
   * Removed steps and waits that the function has not asked for → the order of their results. An
   * open one counts as half a step after the result that it followed.
   */
  readonly removed = new Map<string, number>();
  /** Waits for messages that the run has taken, and that the code no longer has. */
  readonly removedMessages = new Set<string>();
  /**
   * Elapsed waits and sleeps that were the only evidence that the run is past an added call, which
   * was therefore skipped. They may also lie before that call, and the code may now leave them out.
   * So they count as unasked: if the function asks for one of them, the skip was right.
   */
  readonly assumedAhead = new Set<string>();
  /** Order of the last result that the function has got. Infinity after a new result. */
  #reached = 0;
  readonly #entries: ReadonlyMap<string, JournalEntry>;
  readonly #messages: readonly StoredMessage[];

  /** `sorted`: the entries in the order of their results. `messages`: those that are unread. */
  constructor(
    { entries, messages }: { entries: ReadonlyMap<string, JournalEntry>; messages: readonly StoredMessage[] },
    sorted: readonly NamedEntry[],
    isRemoved: (name: string) => boolean,
  ) {
    this.#entries = entries;
    this.#messages = messages;
    const [, newest] = sorted.findLast(([, { order }]) => order !== undefined) ?? [];
    for (const [name, entry] of sorted) {
      this.begun.add(name);
      if (isRemoved(name)) this.#addRemoved(name, entry, newest?.order ?? 0);
      else this.#add(name, entry, newest?.end ?? 0);
      for (const next of entry.next ?? []) {
        this.begun.add(next);
        if (isRemoved(next)) this.removed.set(next, entry.order! + 0.5);
        else if (!entries.has(next)) this.unasked.add(next);
      }
    }
  }

  /** `lastEnd`: time of the newest result. */
  #add(name: string, entry: JournalEntry, lastEnd: number): void {
    const { type, isOptional, order, after, message, at = Infinity } = entry;
    const hasEffect = type === 'step' || type === 'tx' || type === 'child' || message !== undefined;
    if (isOptional === false && (hasEffect || after !== undefined)) {
      this.unasked.add(name);
      if (order !== undefined) this.owed.set(name, order);
    } else if (isOptional === undefined && hasEffect) this.olderUnasked.add(name);
    else if (isOptional !== true && isOpenWait(entry) && at >= lastEnd) this.olderWaits.add(name);
  }

  #addRemoved(name: string, { order, after, message }: JournalEntry, lastOrder: number): void {
    if (!this.removed.has(name) || order !== undefined) this.removed.set(name, order ?? (after ?? lastOrder) + 0.5);
    if (message !== undefined) this.removedMessages.add(name);
  }

  get reached(): number {
    return this.#reached;
  }

  /** Steps of the journal that the function has not asked for. */
  get unaskedSteps(): readonly string[] {
    return [...this.unasked, ...this.olderUnasked].filter((name) => !isWaitName(name));
  }

  /** Removed calls that the run has begun after the point to which the function has come. */
  get removedAhead(): readonly string[] {
    return [...this.removed].flatMap(([name, order]) => (order > this.#reached ? name : []));
  }

  /** The function has made this call. Returns whether it was an unasked position. */
  ask(name: string): boolean {
    this.olderUnasked.delete(name);
    this.olderWaits.delete(name);
    this.removed.delete(name);
    if (this.assumedAhead.has(name)) {
      // The other waits of an older version are no positions.
      for (const each of this.olderWaits) this.unasked.delete(each);
      this.assumedAhead.clear();
    }
    return this.unasked.delete(name);
  }

  /** The function has got the stored result with this order. Returns whether it was owed. */
  give(name: string, order: number): boolean {
    this.#reached = Math.max(this.#reached, order);
    return this.owed.delete(name);
  }

  /** The run has a new result that is a position. So it is beyond all that it had begun before. */
  progressed(): void {
    this.#reached = Infinity;
    this.olderWaits.clear();
  }

  assumeAhead(names: Iterable<string>): void {
    for (const name of names) {
      this.assumedAhead.add(name);
      this.unasked.add(name);
    }
  }

  /**
   * Whether the function may leave out this position, as `if (ms > 0) await run.sleep(ms)` does
   * once the time is over.
   */
  isPassable(name: string, now: number): boolean {
    const entry = this.#entries.get(name);
    // An open wait with an unread message must not pass as timed out: the message may be in time.
    if (entry?.order === undefined && this.hasMessage(name)) return false;
    return this.unasked.has(name) && entry !== undefined && isElapsed(entry, now);
  }

  hasMessage(wait: string): boolean {
    return this.#messages.some(({ message }) => wait.startsWith(kindOf(message)));
  }

  isOverdue(wait: string, now: number): boolean {
    return (this.#entries.get(wait)!.due ?? Infinity) <= now;
  }
}
