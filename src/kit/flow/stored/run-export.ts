/** Runs as `kvorum kit export` writes them, for `checkReplay`. */
import type { JournalEntry } from './journal-entry.ts';
import type { ChildOutcome, RunDecisions, RunRecord } from './records.ts';

/** Output of `kvorum kit export`. */
export interface RunsExport {
  readonly format: 1;
  readonly service: string;
  readonly runs: readonly ExportedRun[];
}

export interface ExportedRun {
  readonly flow: string;
  readonly id: string;
  readonly record: RunRecord;
  readonly entries: Readonly<Record<string, JournalEntry>>;
  readonly decisions: RunDecisions;
  /** Name of a call of `run.children` → outcomes that the function has got. */
  readonly outcomes?: Readonly<Record<string, readonly ChildOutcome[]>>;
}
