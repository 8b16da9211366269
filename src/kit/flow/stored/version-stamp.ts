/**
 * A version stamp orders the states of a run's journal. The cluster stores it in a key beside the
 * journal, and each row of the copy in the database has the stamp under which it was written.
 *
 * After a crash or a restore, the owner of a run must know which store has the newer state.
 * Revisions of the cluster cannot tell, since a new cluster gives out other revisions. Stamps can:
 * if the journal has the number 1000 and its copy has 1700, the cluster has lost commits.
 *
 * A new stamp with each commit would double the operations of a step. So for up to `KEPT_STAMP_MS`,
 * commits that only add entries may keep the stamp. The rule: the larger number is ahead, and under
 * the same stamp, the side with more entries is ahead.
 */
import type { RunRecord } from './records.ts';

export interface VersionStamp {
  /**
   * Name of the copy, since one run id can have several. Each round (`continueAsNew`) begins a new
   * copy, and so does an owner that cannot rely on the existing copy: see catch-up.ts.
   */
  readonly copy: string;
  /**
   * Grows with each stamped commit of a run, and is at least the time of that commit and of each
   * result until then, in milliseconds since 1970.
   */
  readonly number: number;
}

/** Keys of a journal without the prefix of the run, such as `s/charge` → their values. */
export type Parts = ReadonlyMap<string, string>;

/** Commit of a journal, as its copy gets it. */
export interface CopiedCommit {
  readonly stamp: VersionStamp;
  readonly parts: Parts;
  /**
   * One key of the previous commit, and the number of that commit's stamp. The database adds this
   * commit only to a copy that has that row. Absent if `parts` is the whole journal.
   */
  readonly after?: { readonly part: string; readonly number: number } | undefined;
}

/** Age from which a stamp is replaced, since readers take its number for the last commit's time. */
export const KEPT_STAMP_MS = 1000;

/** Key of the stamp below that of the run. */
export const STAMP_PART = 'n';

/** First character of a copy's name if its writer stores end numbers: see shard-ends.ts. */
const NUMBERED = '_';

/** Record, decisions, entries, and the slots and outcomes of children. */
const COPIED = /^(?:$|decisions$|s\/|~\/)/u;

/** Whether a copy has this key. `part`: the key below that of the run. */
export function isCopied(part: string): boolean {
  return COPIED.test(part);
}

/** Whether a copy has commits that a journal with this stamp and so many entries may lack. */
export function isAhead(
  copy: VersionStamp & { readonly entries: number },
  stamp: VersionStamp | null,
  entries: number,
): boolean {
  if (copy.number !== stamp?.number) return copy.number > (stamp?.number ?? 0);
  return copy.copy === stamp.copy && copy.entries > entries;
}

/** Returns the stamp of the next commit. `first`: the record, if the commit begins a new copy. */
export function nextStamp(last: VersionStamp | null, time: number, first: RunRecord | null): VersionStamp {
  const number = Math.max((last?.number ?? 0) + 1, Math.floor(time));
  return { copy: first === null ? last!.copy : NUMBERED + number.toString(36) + suffixOf(first.run), number };
}

/**
 * Whether a release without end numbers has begun the copy. No number then proves its run's end.
 */
export function isOfEarlierRelease({ copy }: VersionStamp): boolean {
  return !copy.startsWith(NUMBERED);
}

/** Whether the copy with this name belongs to the round `run`: see `RunRecord.run`. */
export function isCopyOfRound(copy: string, run: string): boolean {
  return copy.endsWith(suffixOf(run));
}

function suffixOf(run: string): string {
  return `-${run.slice(-6)}`;
}

export function stampText({ number, copy }: VersionStamp): string {
  return `${number} ${copy}`;
}

export function parseStamp(text: string): VersionStamp {
  const space = text.indexOf(' ');
  return { number: Number(text.slice(0, space)), copy: text.slice(space + 1) };
}
