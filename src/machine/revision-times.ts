/**
 * Remembers when revisions were written, by the times in the commands. These times are only in
 * memory: the store keeps no time with a version. The time of a revision is exact to a second for
 * five minutes, and to a minute for a day. The revision of a whole second is exact.
 */
import { invariant } from '../errors.ts';
import { TimeSamples } from './time-samples.ts';

const STEP_MS = 1000;
/** Seconds with writes whose revisions are remembered: at least a day, in less than 3 MiB. */
const KEPT_SECONDS = 86_400;
const DROPPED_AT_ONCE = 3600;

export class RevisionTimes {
  /** Revisions above that of a sample were written at its time or later. */
  #samples = new TimeSamples();
  /** Each second in (seconds[i-1], seconds[i]] began with revisions[i]. */
  #seconds: number[] = [];
  #revisions: number[] = [];
  /** Last second whose revision is not known. */
  #unknownSecond = -1;
  /** Lead of the times in the commands over the clock. */
  #leadMs = 0;

  /** Notes that the state was loaded with all commands up to this time. */
  beginAfter(timeMs: number): void {
    this.#unknownSecond = Math.floor(timeMs / STEP_MS);
  }

  /** Forgets all times up to `unknownUntilMs`, and subtracts `leadMs` from later stamps. */
  restart(leadMs: number, unknownUntilMs: number): void {
    this.#samples = new TimeSamples();
    this.#seconds = [];
    this.#revisions = [];
    this.#leadMs = leadMs;
    this.beginAfter(unknownUntilMs);
  }

  /** Called before each write with the current revision. `stampMs` never decreases. */
  tick(stampMs: number, revision: number): void {
    const timeMs = stampMs - this.#leadMs;
    const { last } = this.#samples;
    if (last?.number === revision) last.timeMs = timeMs;
    else if (last === undefined || timeMs - last.timeMs >= STEP_MS) this.#samples.add(revision, timeMs);
    const second = Math.floor(timeMs / STEP_MS);
    if (second !== this.#seconds.at(-1)) this.#beginSecond(second, revision);
  }

  #beginSecond(second: number, revision: number): void {
    invariant(this.#seconds.length === this.#revisions.length, 'each remembered second has its revision');
    if (revision === this.#revisions.at(-1)) this.#seconds.pop();
    else this.#revisions.push(revision);
    if (this.#seconds.push(second) < KEPT_SECONDS + DROPPED_AT_ONCE) return;
    this.#revisions.splice(0, DROPPED_AT_ONCE);
    this.#unknownSecond = this.#seconds.splice(0, DROPPED_AT_ONCE).at(-1)!;
  }

  /**
   * Returns the revision at the start of the second of `timeMs`; null if it is not known any more.
   * `current`: the revision after the last command.
   */
  revisionAt(timeMs: number, current: number): number | null {
    const second = Math.floor(timeMs / STEP_MS);
    if (second <= this.#unknownSecond) return null;
    return this.#revisions[this.#seconds.findIndex((each) => each >= second)] ?? current;
  }

  /** Null for a revision from before the start of this node, or of more than a day ago. */
  timeOf(revision: number): number | null {
    const [before] = this.#samples.around(revision);
    return before?.timeMs ?? null;
  }
}
