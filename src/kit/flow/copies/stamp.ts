/**
 * The stamp of a journal tells whether its copy in the database is behind it, or ahead. Commits
 * that only add an entry may keep the stamp. Under one stamp, the side with more entries is ahead.
 */
import type { RunRecord } from '../records.ts';

export interface Stamp {
  /** Name of the copy. Each round has its own, and so has a journal that others have changed. */
  readonly copy: string;
  /**
   * Grows with each stamped commit of a run, and is at least the time of that commit and of each
   * result until then, in milliseconds since 1970.
   */
  readonly number: number;
}

/** Key below that of the run → value. */
export type Parts = ReadonlyMap<string, string>;

/** Commit of a journal, as its copy gets it. */
export interface CopiedCommit {
  readonly stamp: Stamp;
  readonly parts: Parts;
  /** A part of the commit before, and the number of its stamp. Absent if `parts` are all parts. */
  readonly after?: { readonly part: string; readonly number: number } | undefined;
}

/** Age from which a stamp is not kept. Others take its number for the time of the last commit. */
export const KEPT_STAMP_MS = 1000;

/** Key of the stamp below that of the run. Older versions ignore it, and delete it with the run. */
export const STAMP_PART = 'n';

/** First character of the name of a copy whose owner stores the numbers of ends. */
const NUMBERED = '_';

/** Record, decisions, entries, and the slots and outcomes of children. */
const COPIED = /^(?:$|decisions$|s\/|~\/)/u;

/** Whether a copy has this key. `part`: the key below that of the run. */
export function isCopied(part: string): boolean {
  return COPIED.test(part);
}

/** Whether a copy has commits that a journal with this stamp and so many entries may lack. */
export function isAhead(copy: Stamp & { readonly entries: number }, stamp: Stamp | null, entries: number): boolean {
  if (copy.number !== stamp?.number) return copy.number > (stamp?.number ?? 0);
  return copy.copy === stamp.copy && copy.entries > entries;
}

/** Returns the stamp of the next commit. `first`: the record, if the commit begins a new copy. */
export function nextStamp(last: Stamp | null, time: number, first: RunRecord | null): Stamp {
  const number = Math.max((last?.number ?? 0) + 1, Math.floor(time));
  return { copy: first === null ? last!.copy : NUMBERED + number.toString(36) + suffixOf(first.run), number };
}

export function isOfEarlierRelease({ copy }: Stamp): boolean {
  return !copy.startsWith(NUMBERED);
}

/** `run`: see `RunRecord.run`. */
export function isCopyOfRound(copy: string, run: string): boolean {
  return copy.endsWith(suffixOf(run));
}

function suffixOf(run: string): string {
  return `-${run.slice(-6)}`;
}

export function stampText({ number, copy }: Stamp): string {
  return `${number} ${copy}`;
}

export function parseStamp(text: string): Stamp {
  const space = text.indexOf(' ');
  return { number: Number(text.slice(0, space)), copy: text.slice(space + 1) };
}
