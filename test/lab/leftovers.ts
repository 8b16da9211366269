/** Finds the processes that a test has left behind. Linux only. */
import { readdirSync, readFileSync } from 'node:fs';

/** Returns pid and command of each process that has this `NAME=value` in its environment. */
export function processesWith(variable: string): string[] {
  return readdirSync('/proc')
    .filter((name) => /^\d+$/u.test(name))
    .flatMap((pid) => {
      try {
        if (!readFileSync(`/proc/${pid}/environ`, 'latin1').split('\0').includes(variable)) return [];
        return [`${pid} ${readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ')}`];
      } catch {
        return []; // It has ended, or belongs to another user.
      }
    });
}
