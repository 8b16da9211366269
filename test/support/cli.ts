/** Runs the CLI as its users do: in a separate process, with the Node that runs the tests. */
import { spawn, type ChildProcess } from 'node:child_process';
import path from 'node:path';

import { cleanEnvironment } from '../../src/lab/processes/lab-process.ts';

/** The long tests have a bundle: see test/support/global-setup.ts. */
export const ENTRY = process.env['BUNDLED_KVORUM'] ?? path.join(import.meta.dirname, '../../cmd/kvorum.ts');

export interface Finished {
  readonly code: number | null;
  readonly stdout: string;
  readonly stdoutBytes: Buffer;
  readonly stderr: string;
}

export interface RunOptions {
  readonly env?: Readonly<Record<string, string>>;
  readonly stdin?: string | Uint8Array;
  readonly cwd?: string;
}

export { cleanEnvironment };

/** Commands that a failed test has left behind are killed when this process exits. */
const running = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

/** Runs a command to its end. The time limit is that of the test. */
export async function kvorum(args: readonly string[], options: RunOptions = {}): Promise<Finished> {
  return await new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [ENTRY, ...args], {
      env: cleanEnvironment(options.env),
      cwd: options.cwd,
    });
    running.add(child);
    const stdout: Buffer[] = [];
    const stderr: Buffer[] = [];
    child.stdout.on('data', (chunk: Buffer) => stdout.push(chunk));
    child.stderr.on('data', (chunk: Buffer) => stderr.push(chunk));
    child.on('error', reject);
    // A child that needs no input may end before it was written.
    child.stdin.on('error', () => undefined);
    child.stdin.end(options.stdin ?? '');
    child.on('exit', () => running.delete(child));
    child.on('close', (code) => {
      const bytes = Buffer.concat(stdout);
      resolve({ code, stdout: bytes.toString(), stdoutBytes: bytes, stderr: Buffer.concat(stderr).toString() });
    });
  });
}
