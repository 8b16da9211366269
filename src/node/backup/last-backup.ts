/**
 * Time of the last backup that its writer has confirmed. It survives a restart. Members pass it on
 * with their vitals, so it also outlasts the member that got the confirmation.
 */
import type { NodeRecords } from '../../storage/types.ts';

const RECORD = 'backup/lastMs';

/** Correction of a clock, as by NTP, after which a recorded time still counts. */
const MAX_AHEAD_MS = 60_000;

export interface LastBackupOptions {
  readonly records: NodeRecords;
  /** Milliseconds since the epoch. */
  readonly wallTime: () => number;
  /** Something was staged for the next commit of the store, which need not be synced. */
  readonly staged: () => void;
}

export class LastBackup {
  readonly #options: LastBackupOptions;
  #timeMs: number;

  constructor(options: LastBackupOptions) {
    this.#options = options;
    const stored = options.records.get(RECORD);
    this.#timeMs = typeof stored === 'number' ? stored : 0;
  }

  /**
   * Milliseconds since the epoch; 0 if this node knows of none. Also 0 if the recorded time lies in
   * the future: the clock was wrong then, so the age of the backup is unknown.
   */
  get timeMs(): number {
    return this.#timeMs > this.#options.wallTime() + MAX_AHEAD_MS ? 0 : this.#timeMs;
  }

  /** A writer says that it has stored a backup. */
  confirm(): void {
    this.#record(Math.round(this.#options.wallTime()));
  }

  /** Takes the time that another member knows, unless that member's clock, `peerMs`, differs. */
  learn(timeMs: number, peerMs: number): void {
    const nowMs = this.#options.wallTime();
    if (Math.abs(peerMs - nowMs) <= MAX_AHEAD_MS && timeMs <= nowMs + MAX_AHEAD_MS) this.#record(timeMs);
  }

  #record(timeMs: number): void {
    if (timeMs <= this.timeMs) return;
    this.#timeMs = timeMs;
    this.#options.records.set(RECORD, timeMs);
    this.#options.staged();
  }
}
