/** ClientProcess runs a program made for etcd with a time limit, because some wait for ever. */
import { spawnSync, type ChildProcess } from 'node:child_process';

import { until } from '../../../src/lab/until.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';

const TIME_LIMIT_MS = 100_000;
/** Debian's Python, which has Debian's packages. */
export const PYTHON = '/usr/bin/python3';

/** Returns the obstacle of a need (test/support/needs.ts); null if the command succeeds. */
export function whyMissing(name: string, program: string, ...args: readonly string[]): string | null {
  const { status } = spawnSync(program, args, { stdio: 'ignore', timeout: TIME_LIMIT_MS });
  return status === 0 ? null : `${name} is not installed`;
}

export class ClientProcess {
  stdout = '';
  stderr = '';
  readonly #command: string;
  readonly #child: ChildProcess;
  readonly #closed: Promise<number | string | null>;

  constructor(command: readonly string[], timeLimitMs = TIME_LIMIT_MS) {
    this.#command = command.join(' ');
    // Variables such as ETCDCTL_ENDPOINTS or HTTP_PROXY would send the program elsewhere.
    const env = { PATH: process.env['PATH'], ETCDCTL_API: '3' };
    const child = spawnBound(command, { env, timeout: timeLimitMs, killSignal: 'SIGKILL' });
    this.#child = child;
    child.stdin?.on('error', () => undefined); // the program need not read its input
    child.stdout?.on('data', (chunk: Buffer) => (this.stdout += chunk.toString()));
    child.stderr?.on('data', (chunk: Buffer) => (this.stderr += chunk.toString()));
    this.#closed = new Promise((resolve) => {
      child.once('close', (code, signal) => resolve(code ?? signal));
      child.once('error', (error) => resolve(error.message));
    });
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** Ends the input. Resolves with the output if the exit code is 0, and rejects otherwise. */
  async output(input = ''): Promise<string> {
    this.#child.stdin?.end(input);
    const end = await this.#closed;
    if (end !== 0) throw new Error(`${this.#command} ended with ${end}\n${this.stdout}${this.stderr}`);
    return this.stdout;
  }

  /** Waits until the output matches. */
  async prints(pattern: RegExp): Promise<RegExpExecArray> {
    const what = `${this.#command} prints ${String(pattern)}`;
    return await until(() => pattern.exec(this.stdout), { what, explain: () => this.stdout + this.stderr });
  }

  async stop(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    this.#child.kill(signal);
    await this.#closed;
  }
}
