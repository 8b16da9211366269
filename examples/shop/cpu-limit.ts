/**
 * Limits processes to a tenth of a core, as `cpu: 100m` does in Kubernetes.
 *
 * Cores differ by a factor of three, and a virtual core changes its speed with the load of its
 * neighbours. So the limit is a tenth of a reference core, which starts Node.js in 30 ms. That
 * fixed work is measured again and again, and a slower core gets a larger share.
 */
import { execFile } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

const REFERENCE_SHARE = 0.1;
const REFERENCE_START_MS = 30;
const MEASURE_EVERY_MS = 3000;
/** Time for which a process can save its share up. */
const PERIOD_MS = 100;
/** Unit in which Linux reports CPU time. */
const TICK_MS = 10;

/** The measured shares of this machine's core, the newest last. */
const shares: number[] = [];
let calibrating: Promise<never> | undefined;

/** Returns the share of a core that a process gets, by the median of the last measurements. */
export function cpuShare(measurements = 5): number {
  const sorted = shares.slice(-measurements).toSorted((a, b) => a - b);
  return sorted[sorted.length >> 1] ?? REFERENCE_SHARE;
}

/** Stops a process whenever it has used up its share of the CPU, as a limit of Linux does. */
export function throttle(child: ChildProcess): void {
  calibrating ??= calibrate();
  /** Time from which the process may run again. */
  let freeAt = performance.now();
  let usedMs = 0;
  const timer = setInterval(() => {
    const [now, beforeMs] = [performance.now(), usedMs];
    usedMs = cpuMsOf(child.pid!);
    freeAt = Math.max(freeAt, now - PERIOD_MS) + (usedMs - beforeMs) / cpuShare();
    child.kill(freeAt > now ? 'SIGSTOP' : 'SIGCONT');
  }, TICK_MS);
  child.once('exit', () => clearInterval(timer));
}

async function calibrate(): Promise<never> {
  const program = 'const { user, system } = process.cpuUsage(); (user + system) / 1000';
  for (;;) {
    const { stdout } = await promisify(execFile)(process.execPath, ['--print', program], { env: {} });
    shares.push((REFERENCE_SHARE * Number(stdout)) / REFERENCE_START_MS);
    await sleep(MEASURE_EVERY_MS, undefined, { ref: false });
  }
}

/** CPU time of all threads of a process: the fields `utime` and `stime` of proc_pid_stat(5). */
function cpuMsOf(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) * TICK_MS;
}
