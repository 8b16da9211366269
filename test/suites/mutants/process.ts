/** Child processes with a hard time limit, because a defect may cause an endless loop. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';

/** Number of bytes that are kept from the end of the output. */
const MAX_OUTPUT = 256 * 1024;

export interface Finished {
  /** null if the process was killed. */
  readonly code: number | null;
  readonly timedOut: boolean;
  readonly seconds: number;
  /** End of both output streams. */
  readonly output: string;
}

const running = new Set<number>();

/** Kills all running children, before the process itself ends. */
export function killAll(): void {
  for (const pid of running) killGroup(pid);
}

function killGroup(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // The process has ended in the meantime.
  }
}

/** Runs a command in its own process group, which is killed at the time limit. */
export function run(command: string, args: readonly string[], cwd: string, limitSeconds: number): Promise<Finished> {
  return new Promise((resolve, reject) => {
    const startedMs = performance.now();
    const env = {
      ...process.env,
      NO_COLOR: '1',
      FORCE_COLOR: '0',
      NODE_COMPILE_CACHE: join(cwd, '.compile-cache'),
    };
    const child = spawn(command, args, { cwd, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
    const { pid } = child;
    if (pid !== undefined) running.add(pid);
    let output = '';
    let timedOut = false;
    const take = (chunk: Buffer): void => {
      output = (output + chunk.toString('utf8')).slice(-MAX_OUTPUT);
    };
    child.stdout.on('data', take);
    child.stderr.on('data', take);
    const timer = setTimeout(() => {
      timedOut = true;
      if (pid !== undefined) killGroup(pid);
    }, limitSeconds * 1000);
    child.on('error', (error) => {
      clearTimeout(timer);
      reject(error);
    });
    child.on('close', (code) => {
      clearTimeout(timer);
      if (pid !== undefined) {
        running.delete(pid);
        // Kills remaining children.
        killGroup(pid);
      }
      resolve({ code, timedOut, seconds: (performance.now() - startedMs) / 1000, output });
    });
  });
}
