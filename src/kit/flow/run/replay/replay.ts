/**
 * Replay compares the calls of a flow's function with the journal of its run. Nothing new begins
 * until the function has asked for every step and message of the journal: a step without a result
 * may have one under its earlier name, and would take effect twice.
 *
 * The function may await promises of its own, for example of a cache. So the code has changed only
 * if the replay has not moved for `REPLAY_MS`.
 */
import type { KitEnvironment } from '../../../types.ts';
import type { JournalEntry, RunDecisions } from '../../records.ts';
import type { StepChanges } from '../../types.ts';
import { ResultOrder } from './result-order.ts';

export interface ReplayedJournal {
  readonly entries: ReadonlyMap<string, JournalEntry>;
  readonly decisions: RunDecisions;
}

export interface ReplayOptions {
  /** Steps and waits that the code no longer has. */
  readonly removed: readonly string[];
  readonly environment: KitEnvironment;
  /** Called when the replay has not moved for `REPLAY_MS`. */
  readonly onStill: () => void;
}

/** A step without a result that the function has asked for. */
interface NewCall {
  readonly maySkip: boolean;
  readonly resolve: (isSkipped: boolean) => void;
}

/** `free`: waits may end. `busy`: the replay continues. `held`: the code does not fit. */
export type ReplayState = 'free' | 'busy' | { readonly held: string };

/** Time after which a replay that does not move has ended. Covers a cold cache after a deploy. */
export const REPLAY_MS = 10_000;

export class Replay {
  readonly order: ResultOrder;
  /** Waits for messages that the run has taken, and that the code no longer has. */
  readonly removedMessages: ReadonlySet<string>;
  readonly #options: ReplayOptions;
  readonly #decisions: RunDecisions;
  /** Steps and waits that earlier owners have begun. */
  readonly #begun = new Set<string>();
  /** Begun steps and taken messages that the function has not asked for. */
  readonly #unused = new Set<string>();
  /** Like `#unused`, for the entries of older versions, which hold no run. */
  readonly #olderUnused = new Set<string>();
  readonly #calls = new Map<string, NewCall>();
  /** Name of a step in the journal → its name in the code. */
  readonly #claims = new Map<string, string>();
  /** Reason for a hold if two steps of the code have one name in the journal. */
  #conflict: string | null = null;
  /** Lets the function end. Null until it has returned. */
  #end: (() => void) | null = null;
  #isStill = false;
  #cancelTimer: (() => void) | null = null;

  constructor({ entries, decisions }: ReplayedJournal, options: ReplayOptions) {
    this.#options = options;
    this.#decisions = decisions;
    const removed = [...options.removed, ...(decisions.removed ?? [])];
    const isKept = (name: string): boolean => !removed.includes(decodeURIComponent(name));
    const all = [...entries].toSorted(([, a], [, b]) => (a.order ?? Infinity) - (b.order ?? Infinity) || 0);
    for (const [name, entry] of all) {
      this.#begun.add(name);
      if (hasEffect(entry) && entry.isOptional === false && isKept(name)) this.#unused.add(name);
      if (hasEffect(entry) && entry.isOptional === undefined && isKept(name)) this.#olderUnused.add(name);
      for (const next of entry.next ?? []) {
        this.#begun.add(next);
        if (!entries.has(next) && isKept(next)) this.#unused.add(next);
      }
    }
    this.order = new ResultOrder(all.filter(([name]) => isKept(name)));
    this.removedMessages = new Set(
      all.filter(([name, { message }]) => message !== undefined && !isKept(name)).map(([name]) => name),
    );
  }

  /** The function has asked for every step and message of the journal. */
  get isComplete(): boolean {
    return this.#unused.size === 0;
  }

  /** Steps and waits of the journal that the function has not asked for, as the code names them. */
  get unused(): readonly string[] {
    return [...this.#unused].map(decodeURIComponent);
  }

  /** Like `unused` and `olderUnused` together, as the journal names them. */
  get unasked(): readonly string[] {
    return [...this.#unused, ...this.#olderUnused];
  }

  get olderUnused(): readonly string[] {
    return [...this.#olderUnused].map(decodeURIComponent);
  }

  /** The function has got all results, and its steps fit the journal. */
  get isFree(): boolean {
    return this.#conflict === null && this.isComplete && this.order.isComplete;
  }

  get isStill(): boolean {
    return this.#isStill;
  }

  hasBegun(name: string): boolean {
    return this.#begun.has(name);
  }

  /** Returns the name of a step in the journal, and how a run that is past the step treats it. */
  identify(given: string, { was, added }: StepChanges): readonly [name: string, added: StepChanges['added']] {
    const own = encodeURIComponent(given);
    const decided = this.#decisions.steps?.find(({ name }) => name === given);
    const before = decided?.was ?? was;
    const earlier = before === undefined ? own : encodeURIComponent(before);
    // A version without `was` may have begun the step under its new name.
    return [this.#begun.has(own) && !this.#begun.has(earlier) ? own : earlier, decided?.added ?? added];
  }

  /** Returns false, and holds the run, if another step of the code has this name in the journal. */
  claim(name: string, given: string): boolean {
    const first = this.#claims.get(name) ?? given;
    this.#claims.set(name, first);
    if (first === given) return true;
    this.#conflict ??=
      `the steps ${first} and ${given} both stand for ${decodeURIComponent(name)}. ` +
      'Correct the option was, or the decision of kvorum kit continue';
    return false;
  }

  /** The function has called a step or a wait. */
  begin(name: string): void {
    this.order.begin();
    this.moved();
    this.#olderUnused.delete(name);
    if (!this.#unused.delete(name) || !this.isComplete) return;
    for (const { resolve } of this.#calls.values()) resolve(false);
    this.#calls.clear();
    // After the steps: no step begins after the end.
    this.#end?.();
  }

  moved(): void {
    this.#isStill = false;
    this.stop();
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
  }

  /**
   * Called for a step without a result while the replay is not complete. Resolves with false when
   * the step may begin, and with true if the run is past the step and leaves it out.
   */
  beforeStep(name: string, added: StepChanges['added']): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    if (added === 'run' || (added === 'skip' && this.#begun.has(name))) resolve(false);
    else this.#calls.set(name, { maySkip: added === 'skip', resolve });
    return promise;
  }

  /** Like `beforeStep`, for the end of the function. A branch may still ask for its results. */
  beforeEnd(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#end = resolve;
    return promise;
  }

  /** Called when the function does nothing. After an open step, it may ask for more. */
  advance(hasOpenStep: boolean): ReplayState {
    if (this.#conflict !== null) return hasOpenStep ? 'busy' : { held: this.#conflict };
    if (this.isFree) return 'free';
    const isAsked = this.#calls.size > 0 || this.#end !== null;
    if (!this.#isStill) this.#setTimer();
    if (!isAsked) return this.order.isChanged ? 'free' : 'busy';
    if (!this.#isStill || hasOpenStep) return 'busy';
    const [name, skipped] = [...this.#calls].find(([, { maySkip }]) => maySkip) ?? [];
    if (name !== undefined) {
      this.#calls.delete(name);
      skipped!.resolve(true);
    } else if (this.#calls.size > 0) return { held: this.#reason() };
    else this.#end!();
    return 'busy';
  }

  #setTimer(): void {
    this.#cancelTimer ??= this.#options.environment.after(REPLAY_MS, () => {
      this.#isStill = true;
      this.order.isChanged = true;
      this.#options.onStill();
    });
  }

  #reason(): string {
    const names = [...this.#calls.keys()];
    const added = names.find((name) => !this.#begun.has(name));
    const asked = decodeURIComponent(added ?? names[0]!);
    const unused = this.unused[0]!;
    const ways = [
      ...(added === undefined || unused.startsWith('wait/') ? [] : [`was: '${unused}' if the step was renamed`]),
      ...(added === undefined ? [] : [`added: 'run' or 'skip' if ${asked} is new`]),
      `removed: ['${unused}'] if the code no longer has ${unused}`,
    ];
    return `the code asks for the step ${asked}, and not for ${unused}, which the run has begun. Declare ${ways.join('; ')}`;
  }
}

/** A sleep and a timeout have no effect. */
function hasEffect({ type, message }: JournalEntry): boolean {
  return type === 'step' || type === 'tx' || message !== undefined;
}
