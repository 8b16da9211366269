/**
 * Applier applies committed entries to the state machine in time slices of about 10 ms, one for
 * each turn of the event loop (ADR 0041).
 *
 * One small entry can delete a million keys. Applied in one go, it would block heartbeats and lease
 * renewals, and could cost the leadership. So an entry runs as a generator of short steps, and may
 * end many turns after it began. It stays atomic: until it ends, no read begins and its writes are
 * not sealed (marked as ready to flush), so neither a caller nor the disk sees a part of it.
 *
 * Two more things can hold back an entry:
 *
 * - Long reads need a state that does not change, so they take turns with the entries. If both
 *   wait, the entries get four slices for each slice of the reads.
 * - Applied writes stay in memory, in the "overlay", until they are flushed. If the overlay is too
 *   large, applying waits for the disk. Priority entries, such as renewals
 *   and releases, have a higher limit.
 */
import { workOfRecord, type Sliced } from '../../../kv/slices.ts';
import { isPriority } from '../../../machine/command.ts';
import { Lookahead } from '../../../machine/lookahead.ts';
import type { Machine } from '../../../machine/machine.ts';
import type { CommandResult, Effect } from '../../../machine/types.ts';
import type { Entry } from '../../../raft/types.ts';
import type { StateStore } from '../../../storage/types.ts';
import type { Environment } from '../../platform/env.ts';
import { MERGE_BELOW_BYTES, type StateFlusher } from '../state-flusher.ts';
import type { LongReads } from './long-reads.ts';
import { Slice } from './slice.ts';

/**
 * Lower bound of `#balance`, negated. Without it, reads would make up for all the slices of a long
 * entry while renewals wait.
 */
const MAX_READ_CREDIT = 8;
/** Slices of entries for each slice of reads. A follower with many readers must keep up too. */
const ENTRY_SHARE = 4;
/** Limits the entries that one turn looks ahead at: they are decoded in some milliseconds. */
const LOOKAHEAD_BYTES = 128 * 1024;

export interface ApplierOptions {
  readonly env: Environment;
  readonly state: StateStore;
  readonly flusher: StateFlusher;
  readonly longReads: LongReads;
  readonly maxOverlayBytes: number;
  readonly stepWork: number | undefined;
  /** True while no entry may be applied. */
  isPaused(): boolean;
  /** Takes the result of each entry at once. No result is kept, since each can have megabytes. */
  entryApplied(entry: Entry, result: CommandResult | null): void;
  /** Takes the effects of the entries that a slice has finished. */
  entriesApplied(effects: readonly Effect[], now: number): void;
}

export class Applier {
  readonly #options: ApplierOptions;
  /** Entries that are committed and not applied completely. */
  #entries: Entry[] = [];
  /** Steps of the first entry, if it has begun. */
  #steps: Sliced<CommandResult | null> | null = null;
  /** Progress of `lookAhead`: it has examined `count` entries after the partly applied one. */
  #ahead: { readonly lookahead: Lookahead; count: number } | null = null;
  /** Slice of the entries in this turn; null until they begin. */
  #slice: Slice | null = null;
  /**
   * Next turn while entries and reads both wait: positive for the entries, negative for the
   * reads. A slice of entries subtracts 1, and a slice of reads adds `ENTRY_SHARE`.
   */
  #balance = 0;
  #isBehind = false;
  /** The overlay was within the limit for ordinary entries when the latest entry began. */
  #beganWithRoom = true;
  /** Size of the overlay up to which priority entries are applied. */
  #priorityOverlayBytes: number;

  constructor(options: ApplierOptions) {
    this.#options = options;
    this.#priorityOverlayBytes = 3 * options.maxOverlayBytes;
  }

  get pending(): number {
    return this.#entries.length;
  }

  /** The last turn has left committed entries for later. */
  get isBehind(): boolean {
    return this.#isBehind;
  }

  /** The overlay has room for renewals and releases, even if it has none for other entries. */
  get takesPriority(): boolean {
    // The writes of the running entry do not count: the limit is raised above them when it ends.
    if (this.#steps !== null && this.#beganWithRoom) return true;
    return this.#options.state.overlayBytes <= this.#priorityOverlayBytes;
  }

  /** The next turn has work that waits for nothing else. */
  get canRun(): boolean {
    return this.#canApply || this.#options.longReads.canRun;
  }

  get #canApply(): boolean {
    const [first] = this.#entries;
    return first !== undefined && !this.#options.isPaused() && (this.#steps !== null || this.#fits(first));
  }

  /**
   * True if the overlay has room for the entry. The leader stops appending ordinary commands at
   * `maxOverlayBytes`, but only its own overlay counts for that. This limit of twice the size
   * bounds the memory of a follower with a slower disk.
   */
  #fits({ kind, data }: Entry): boolean {
    const { state, maxOverlayBytes } = this.#options;
    return state.overlayBytes <= 2 * maxOverlayBytes || (kind === 'command' && isPriority(data) && this.takesPriority);
  }

  add(entries: readonly Entry[]): void {
    for (const entry of entries) this.#entries.push(entry);
  }

  /** A snapshot replaces the state. The core hands out the entries after it anew. */
  reset(): void {
    this.#entries = [];
    this.#steps = this.#ahead = null;
    this.#options.longReads.restart();
  }

  /** Applies entries until the slice of this turn is spent. A turn may call it repeatedly. */
  apply(machine: Machine, now: number): void {
    const { env, flusher, longReads, stepWork } = this.#options;
    if (!this.#canApply || longReads.isReading) return;
    if (this.#steps === null && this.#balance < 0 && longReads.canRun) return;
    const slice = (this.#slice ??= new Slice(env, machine.kv.meter, stepWork));
    flusher.beforeApply();
    const effects: Effect[] = [];
    let count = 0;
    for (; count < this.#entries.length && !slice.isSpent; count++) {
      if (!this.#applyOne(machine, this.#entries[count]!, slice)) break;
      for (const effect of machine.takeEffects()) effects.push(effect);
    }
    if (count === 0) return;
    this.#entries = this.#entries.slice(count);
    if (this.#steps === null) this.#seal(machine, now);
    this.#options.entriesApplied(effects, now);
  }

  /** Returns false if the entry is not finished. */
  #applyOne(machine: Machine, entry: Entry, slice: Slice): boolean {
    const { state, maxOverlayBytes } = this.#options;
    const isResumed = this.#steps !== null;
    if (!isResumed && !this.#fits(entry)) return false;
    if (!isResumed) this.#beganWithRoom = state.overlayBytes <= 2 * maxOverlayBytes;
    machine.kv.meter.total += workOfRecord(0);
    state.beginEntry(entry.encoded);
    const step = slice.run((this.#steps ??= machine.applyInSteps(entry)));
    if (step.done !== true) return false;
    this.#steps = this.#ahead = null;
    // This entry has blocked reads for several turns. Let them run before the next entry begins.
    if (isResumed) slice.end();
    // A single entry can overshoot any limit. Keep the priority limit above the resulting size, so
    // that renewals need not wait until those writes are on disk.
    if (this.#beganWithRoom) {
      this.#priorityOverlayBytes = Math.max(state.overlayBytes, 2 * maxOverlayBytes) + maxOverlayBytes;
    }
    this.#options.entryApplied(entry, step.value);
    return true;
  }

  /**
   * While an entry is partly applied, reports the results of later entries that are certain
   * already. So a renewal behind a long entry is answered before it is applied.
   */
  lookAhead(machine: Machine, report: (entry: Entry, result: CommandResult) => void): void {
    if (this.#steps === null) return;
    const ahead = (this.#ahead ??= { lookahead: new Lookahead(machine), count: 0 });
    for (let bytes = 0; bytes < LOOKAHEAD_BYTES && ahead.count + 1 < this.#entries.length;) {
      const entry = this.#entries[++ahead.count]!;
      const result = ahead.lookahead.next(entry);
      if (result !== null) report(entry, result);
      bytes += entry.data.length;
    }
  }

  #seal(machine: Machine, now: number): void {
    this.#options.state.seal(machine.writeMeta(), MERGE_BELOW_BYTES);
    this.#options.flusher.applied(now);
  }

  /** Ends a turn with a slice of long reads. If entries wait too, they get most of the time. */
  endTurn(machine: Machine): void {
    const { env, longReads, stepWork } = this.#options;
    const isContended = this.#canApply && longReads.canRun;
    if (!isContended) this.#balance = 0;
    else if (this.#slice !== null) this.#balance = Math.max(this.#balance - 1, -MAX_READ_CREDIT);
    this.#slice = null;
    this.#isBehind = this.#entries.length > 0;
    if (this.#steps !== null || !longReads.canRun || (this.#balance > 0 && !longReads.isReading)) return;
    longReads.run(machine, new Slice(env, machine.kv.meter, stepWork));
    if (isContended) this.#balance += ENTRY_SHARE;
  }
}
