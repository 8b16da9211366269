/** Signals a process group, and tells whether it has ended. */
import { readdirSync, readFileSync } from 'node:fs';

/** Returns false if the group is empty. */
export function signalGroup(group: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(-group, signal);
  } catch (error) {
    // macOS says EPERM if only zombies are left.
    if (/^(?:ESRCH|EPERM)$/u.test((error as NodeJS.ErrnoException).code ?? '')) return false;
    throw error;
  }
}

/** Zombies do not count: in a container without an init process, they stay for ever. */
export function isGroupRunning(group: number): boolean {
  if (!signalGroup(group, 0)) return false;
  if (process.platform !== 'linux') return true;
  return readdirSync('/proc').some((pid) => {
    if (!/^\d+$/u.test(pid)) return false;
    try {
      const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
      const [state, , own] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
      return Number(own) === group && state !== 'Z';
    } catch {
      return false; // The process has just ended.
    }
  });
}
