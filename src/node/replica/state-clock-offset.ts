/**
 * StateClockOffset measures the lead of state-machine time over the clock of the cluster.
 *
 * State-machine time never goes back. If the clock was an hour ahead for a moment, all later
 * commands are stamped an hour late. `kvorum undo --time` would then pick a revision that is an
 * hour too old, and a restore would take a right clock for one that is behind. So this member
 * compares each write with the clock, and subtracts the lead from its time.
 *
 * When the lead changes or the clock jumps, nothing tells which of the earlier times were right.
 * They are forgotten, so that a question for them is refused.
 */
import type { Machine } from '../../machine/machine.ts';
import type { NodeRecords } from '../../storage/types.ts';
import type { MemberPart } from '../types/member-part.ts';

const RECORD = 'clock/stateLeadMs';
/** Difference that counts as none. Times of revisions are exact to a second. */
const TOLERANCE_MS = 1000;
/** Longest gap between two writes of one batch. */
const BATCH_MS = 100;

export interface StateClockOffsetOptions {
  readonly replica: {
    readonly machine: Pick<Machine, 'revision' | 'revisionTimes' | 'time'>;
    readonly caughtUp: boolean;
  };
  readonly records: NodeRecords;
  /** Clock of the cluster, in milliseconds since the epoch. */
  readonly wallTime: () => number;
  /** Monotonic clock. */
  readonly now: () => number;
  /** Something was staged for the next commit of the store, which need not be synced. */
  readonly staged: () => void;
}

/** Returns the lead that a member has measured last. */
export function loadStateClockOffset(records: NodeRecords): number {
  const stored = records.get(RECORD);
  return typeof stored === 'number' ? stored : 0;
}

export class StateClockOffset implements MemberPart {
  readonly #options: StateClockOffsetOptions;
  #leadMs: number;
  #storedMs: number;
  #revision = 0;
  #comparedTime = -1;
  /** Monotonic time by which all applied writes were made, and the offset of the clock then. */
  #writtenAtMs = 0;
  #offsetMs = 0;

  constructor(options: StateClockOffsetOptions) {
    this.#options = options;
    this.#leadMs = this.#storedMs = loadStateClockOffset(options.records);
    this.stateReplaced();
  }

  get leadMs(): number {
    this.check();
    return this.#leadMs;
  }

  stateReplaced(): void {
    const { now, replica, wallTime } = this.#options;
    this.#revision = replica.machine.revision;
    this.#writtenAtMs = now();
    this.#offsetMs = wallTime() - this.#writtenAtMs;
    if (this.#leadMs > 0) replica.machine.revisionTimes.restart(this.#leadMs, wallTime());
  }

  entryApplied(): void {
    const { now, replica, wallTime } = this.#options;
    const { machine } = replica;
    if (machine.revision === this.#revision) return;
    const atMs = now();
    // The writes of a batch have one time, so one comparison serves them all.
    if (machine.time !== this.#comparedTime || atMs - this.#writtenAtMs > BATCH_MS) this.#compare(atMs, wallTime());
    this.#revision = machine.revision;
    this.#writtenAtMs = atMs;
  }

  #compare(atMs: number, clockMs: number): void {
    const { replica } = this.#options;
    const { machine } = replica;
    const leadMs = this.#leadOver(clockMs);
    // A write that is applied late shows a smaller lead, too. Then its time is unknown.
    const mayBeLate = leadMs < this.#leadMs - TOLERANCE_MS;
    if (mayBeLate || leadMs > this.#leadMs + TOLERANCE_MS || this.#hasJumped(atMs, clockMs)) {
      this.#restart(leadMs, mayBeLate || !replica.caughtUp ? clockMs : clockMs - (atMs - this.#writtenAtMs));
      machine.revisionTimes.tick(machine.time, this.#revision);
    }
    this.#comparedTime = machine.time;
    this.#offsetMs = clockMs - atMs;
  }

  /** Notices a clock that is behind the state, and stores the lead. Called periodically. */
  tick(): void {
    const { records, replica, staged, wallTime } = this.#options;
    if (this.#leadOver(wallTime()) > this.#leadMs + TOLERANCE_MS) this.check();
    // A member without a majority knows only its own clock, which may be the one that is wrong.
    if (this.#leadMs === this.#storedMs || !replica.caughtUp) return;
    this.#storedMs = this.#leadMs;
    records.set(RECORD, this.#leadMs);
    staged();
  }

  /** Notices any jump since the last write. Called before the times of revisions are read. */
  check(): void {
    const [atMs, clockMs] = [this.#options.now(), this.#options.wallTime()];
    const leadMs = this.#leadOver(clockMs);
    if (leadMs <= this.#leadMs + TOLERANCE_MS && !this.#hasJumped(atMs, clockMs)) return;
    this.#restart(leadMs, clockMs - (atMs - this.#writtenAtMs));
    this.#offsetMs = clockMs - atMs;
  }

  #leadOver(clockMs: number): number {
    const leadMs = Math.round(this.#options.replica.machine.time - clockMs);
    return leadMs > TOLERANCE_MS ? leadMs : 0;
  }

  #hasJumped(atMs: number, clockMs: number): boolean {
    return Math.abs(clockMs - atMs - this.#offsetMs) > TOLERANCE_MS;
  }

  #restart(leadMs: number, unknownUntilMs: number): void {
    this.#options.replica.machine.revisionTimes.restart(leadMs, unknownUntilMs);
    this.#leadMs = leadMs;
  }
}
