/** RunningService is one process of order-service.ts, with all that it has reported. */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';

import { until } from '../../../src/lab/until.ts';
import { cleanEnvironment } from '../../support/cli.ts';

/** Writes that show that a service works. */
const WRITES = 10;

export class RunningService {
  readonly name: string;
  /** Numbers of the acknowledged writes. */
  readonly written: number[] = [];
  readonly failures: string[] = [];
  #watched = 0;
  readonly #child: ChildProcess;
  readonly #closed: Promise<unknown>;

  constructor(name: string, variables: Record<string, string>) {
    this.name = name;
    const args = [path.join(import.meta.dirname, 'order-service.ts'), name];
    const child = spawn(process.execPath, args, {
      env: cleanEnvironment(variables),
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.#child = child;
    this.#closed = once(child, 'close');
    createInterface(child.stdout).on('line', (line) => {
      const { written, watched, failure } = JSON.parse(line) as {
        written?: number;
        watched?: number;
        failure?: string;
      };
      if (written !== undefined) this.written.push(written);
      if (watched !== undefined) this.#watched = watched;
      if (failure !== undefined) this.failures.push(failure);
    });
  }

  /** Resolves when this process has written some more keys. */
  async writes(): Promise<void> {
    const enough = this.written.length + WRITES;
    await this.#until(() => this.written.length >= enough, 'writes');
  }

  /** As `writes`. Rejects unless all writes so far have succeeded, under the lock and the watch. */
  async isUndisturbed(): Promise<void> {
    await this.writes();
    const last = this.written.at(-1)!;
    await this.#until(() => this.#watched >= last || this.failures.length > 0, 'watches its writes');
    if (this.failures.length > 0) throw new Error(`the service ${this.name} has noticed: ${this.failures.join('; ')}`);
  }

  async close(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#closed;
  }

  async #until(holds: () => boolean, what: string): Promise<void> {
    const explain = (): string => this.failures.slice(-3).join('\n');
    await until(() => holds() || this.#child.exitCode !== null, { what: `the service ${this.name} ${what}`, explain });
    if (this.#child.exitCode !== null)
      throw new Error(`the service ${this.name} has ended with ${this.#child.exitCode}`);
  }
}
