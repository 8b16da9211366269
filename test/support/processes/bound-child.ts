/**
 * Child processes that run a file of the tests, and never outlive the process that started them. At
 * its exit they are killed. If it is killed itself, the kernel kills them, paused or not (setpriv).
 */
import { spawn, spawnSync, type ChildProcess } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';

const running = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

let wrapper: readonly string[] | null = null;

/**
 * Command prefix with which the kernel kills the process when this one is gone. Linux with
 * util-linux.
 */
export function dieWithParent(): readonly string[] {
  const words = ['setpriv', '--pdeathsig', 'KILL'];
  wrapper ??= spawnSync('setpriv', [...words.slice(1), 'true'], { stdio: 'ignore' }).status === 0 ? words : [];
  return wrapper;
}

export interface ChildOptions {
  /** File for the output. Default: the output of this process. */
  readonly logFile?: string;
  readonly env?: Readonly<Record<string, string>>;
}

/** Starts a child that exchanges IPC messages with its parent. */
export function startBoundChild(
  file: string,
  args: readonly string[],
  { logFile, env }: ChildOptions = {},
): ChildProcess {
  const [program = '', ...words] = [...dieWithParent(), process.execPath, file, ...args];
  const output = logFile === undefined ? 'inherit' : openSync(logFile, 'a');
  const child = spawn(program, words, { stdio: ['ignore', output, output, 'ipc'], env: { ...process.env, ...env } });
  if (typeof output === 'number') closeSync(output);
  running.add(child);
  child.once('exit', () => running.delete(child));
  return child;
}
