/**
 * Applier applies committed entries in slices, so that a turn of the event loop is short however
 * many entries wait, and however much work one of them has (ADR 0041). It shares the state machine
 * with the long reads.
 *
 * An entry may end in a later turn than it began. Until then its writes are not sealed, and no read
 * begins. So neither the disk nor a caller sees a part of an entry.
 */
import { workOfRecord, type Sliced } from '../../../kv/slices.ts';
import { isFreeing } from '../../../machine/command.ts';
import { Lookahead } from '../../../machine/lookahead.ts';
import type { Machine } from '../../../machine/machine.ts';
import type { CommandResult, Effect } from '../../../machine/types.ts';
import type { Entry } from '../../../raft/types.ts';
import type { StateStore } from '../../../storage/types.ts';
import type { Environment } from '../../platform/env.ts';
import { MERGE_BELOW_BYTES, type StateFlusher } from '../state-flusher.ts';
import type { LongReads } from './long-reads.ts';
import { Slice } from './slice.ts';

/** Limits the slices that reads get back after a long entry, since renewals wait meanwhile. */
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
  /** Has read the `count` entries behind the one that has begun. */
  #ahead: { readonly lookahead: Lookahead; count: number } | null = null;
  /** Slice of the entries in this turn; null until they begin. */
  #slice: Slice | null = null;
  /** Slices that the entries are owed; negative if the reads are. Counted while both sides wait. */
  #balance = 0;
  #isBehind = false;
  /** The overlay had room for any entry when the last entry began. */
  #beganWithRoom = true;
  /** Size of the overlay up to which freeing entries are applied. */
  #freeingOverlayBytes: number;

  constructor(options: ApplierOptions) {
    this.#options = options;
    this.#freeingOverlayBytes = 3 * options.maxOverlayBytes;
  }

  get pending(): number {
    return this.#entries.length;
  }

  /** The last turn has left committed entries for later. */
  get isBehind(): boolean {
    return this.#isBehind;
  }

  /** The overlay has room for renewals and releases, even if it has none for other entries. */
  get takesFreeing(): boolean {
    // The bound rises by the writes of the current entry as soon as that ends.
    if (this.#steps !== null && this.#beganWithRoom) return true;
    return this.#options.state.overlayBytes <= this.#freeingOverlayBytes;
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
   * The bound is twice the one at which the leader stops appending: a follower with a slower disk
   * must not grow without end either.
   */
  #fits({ kind, data }: Entry): boolean {
    const { state, maxOverlayBytes } = this.#options;
    return state.overlayBytes <= 2 * maxOverlayBytes || (kind === 'command' && isFreeing(data) && this.takesFreeing);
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
    const step = slice.run((this.#steps ??= machine.applyInSteps(entry)));
    if (step.done !== true) return false;
    this.#steps = this.#ahead = null;
    // Reads have waited for the end of this entry, and the next one might make them wait again.
    if (isResumed) slice.end();
    // One entry can exceed every bound. Renewals then do not wait until it is on disk.
    if (this.#beganWithRoom) {
      this.#freeingOverlayBytes = Math.max(state.overlayBytes, 2 * maxOverlayBytes) + maxOverlayBytes;
    }
    this.#options.entryApplied(entry, step.value);
    return true;
  }

  /** If an entry is applied in part, reports the results that later entries are sure to have. */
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
