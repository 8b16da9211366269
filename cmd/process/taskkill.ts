/** Ends process trees on Windows, which has no process groups that Node.js could signal. */
import { spawnSync } from 'node:child_process';
import path from 'node:path';

/** Time limit of taskkill, which blocks this process. It usually takes a fraction of a second. */
const TASKKILL_MS = 30_000;
/** Exit code of taskkill if a process has already ended. */
const TASKKILL_NOT_FOUND = 128;

/**
 * Kills a process, its children, and their descendants. Returns false if some may still run.
 * `pid` must be a running child of this process, because Windows soon reuses the id of any other.
 */
export function killTreeOnWindows(pid: number): boolean {
  // The whole path, because Windows would look in the working directory first.
  const taskkill = path.join(process.env['SystemRoot'] ?? 'C:\\Windows', 'System32', 'taskkill.exe');
  const options = { stdio: 'ignore', windowsHide: true, timeout: TASKKILL_MS } as const;
  const { status } = spawnSync(taskkill, ['/pid', String(pid), '/t', '/f'], options);
  return status === 0 || status === TASKKILL_NOT_FOUND;
}
