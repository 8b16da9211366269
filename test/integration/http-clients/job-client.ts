/**
 * JobClient runs one program of this folder. Each program does the same jobs at the same time, and
 * appends its results to files in its working directory:
 *
 * - `NAME.counts`: the value of its counter after each addition. The first comes before all jobs.
 * - `holders`, shared by all programs: `enter NAME TOKEN` and `leave NAME TOKEN` under one lock.
 * - `NAME.incumbent`, `NAME.standby`: its token, when it leads the election of that name.
 * - `NAME.leaders`: the states of the election `NAME.standby` that it has observed.
 * - `NAME.changes`: the list of `settings/`, and then each change.
 *
 * A program exits if a job fails, for example if it loses a lock.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';

import { spawnBound } from '../../support/processes/bound-child.ts';

/** All keys with the prefix at one revision. */
export interface Settings {
  readonly revision: number;
  readonly values: Readonly<Record<string, string>>;
}

interface Entry {
  readonly type?: 'put' | 'delete';
  readonly key: string;
  readonly value: string;
}

/** The examples report `values`. The other programs report the JSON of the node. */
type Change = Pick<Settings, 'revision'> & Partial<Settings & Record<'entries' | 'events', readonly Entry[]>>;

/** Returns the complete lines of a file that a program may still be writing. */
export function linesOf(file: string): string[] {
  return existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : [];
}

export class JobClient {
  readonly name: string;
  stderr = '';
  readonly #directory: string;
  readonly #child: ChildProcess;
  readonly #closed: Promise<unknown>;

  constructor(name: string, command: readonly string[], directory: string, endpoints: readonly string[]) {
    this.name = name;
    this.#directory = directory;
    // Variables such as HTTP_PROXY would send the program elsewhere.
    const env = { PATH: process.env['PATH'], KVORUM_ENDPOINTS: endpoints.join() };
    this.#child = spawnBound([...command, name], {
      cwd: directory,
      env,
      detached: true,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    this.#child.stderr?.setEncoding('utf8').on('data', (text: string) => (this.stderr += text));
    this.#closed = once(this.#child, 'close');
    // The subshells of a script would survive it.
    this.#child.once('exit', () => this.#killGroup());
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  numbers(job: 'counts' | 'incumbent' | 'standby'): number[] {
    return this.#lines(job).map(Number);
  }

  leaders(): { readonly value: string | null; readonly token: number | null }[] {
    return this.#lines('leaders').map((line) => JSON.parse(line) as { value: string; token: number });
  }

  settings(): Settings[] {
    const current = new Map<string, string>();
    return this.#lines('changes').map((line) => {
      const { revision, values, entries = [], events = entries } = JSON.parse(line) as Change;
      for (const { type, key, value } of events) {
        if (type === 'delete') current.delete(key);
        else current.set(key, value);
      }
      return { revision, values: values ?? Object.fromEntries(current) };
    });
  }

  async stop(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#closed;
  }

  #lines(job: string): string[] {
    return linesOf(path.join(this.#directory, `${this.name}.${job}`));
  }

  #killGroup(): void {
    try {
      process.kill(-this.#child.pid!, 'SIGKILL');
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
    }
  }
}
