/**
 * Child processes that never outlive the process that started them. They are for programs that need
 * IPC or the terminal; a server with a log is a `LabProcess`.
 */
import { spawn, type ChildProcess, type SpawnOptions } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';

import { killAfterDeath } from '../../../src/lab/processes/after-death.ts';

/** As `spawn`. With `detached`, the whole process group of the child is killed. */
export function spawnBound([program = '', ...args]: readonly string[], options: SpawnOptions): ChildProcess {
  const child = spawn(program, args, options);
  const { pid } = child;
  if (pid !== undefined) child.once('exit', killAfterDeath(options.detached === true ? -pid : pid));
  return child;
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
  const output = logFile === undefined ? 'inherit' : openSync(logFile, 'a');
  const child = spawnBound([process.execPath, file, ...args], {
    stdio: ['ignore', output, output, 'ipc'],
    env: { ...process.env, ...env },
  });
  if (typeof output === 'number') closeSync(output);
  return child;
}
