/**
 * Tags for resources that outlive a process. The tag in the name of a resource identifies its
 * creator, so that a later run can remove the leftovers of a dead one. It contains the start time,
 * because the pid may have been reused.
 */
import { readFileSync } from 'node:fs';

export const TAG = /(\d+)-(\d+)/;

/** PID-START of this process. */
export function ownTag(): string {
  return `${process.pid}-${startTime(process.pid) ?? 0}`;
}

/** Also false if the text is not a tag. */
export function isMakerDead(tag: string): boolean {
  const [, pid, start] = new RegExp(`^${TAG.source}$`).exec(tag) ?? [];
  if (pid === undefined || start === undefined) return false;
  return String(startTime(Number(pid))) !== start;
}

/**
 * Start time in clock ticks since the machine started (proc(5), field 22 of stat); null if there is
 * no such process.
 */
function startTime(pid: number): number | null {
  let stat: string;
  try {
    stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  } catch {
    return null;
  }
  // The name of the program is in parentheses, and may itself contain spaces and parentheses.
  return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]);
}
