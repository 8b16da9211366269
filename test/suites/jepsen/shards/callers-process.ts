/** Parent's side of the callers of the order service (callers.ts). */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { startBoundChild } from '../../../support/processes/bound-child.ts';
import type { CallRecord } from './records.ts';

export interface CallersSettings {
  readonly nodes: readonly string[];
  /** Number of orders, whose names are numbers. */
  readonly orders: number;
  readonly callsPerSecond: number;
  /** Gets the records. */
  readonly file: string;
}

const FILE = path.join(import.meta.dirname, 'callers.ts');

export class CallersProcess {
  readonly #settings: CallersSettings;
  readonly #child: ChildProcess;
  readonly #exited: Promise<unknown[]>;

  constructor(settings: CallersSettings, logFile: string) {
    this.#settings = settings;
    this.#child = startBoundChild(FILE, [JSON.stringify(settings)], { logFile });
    this.#exited = once(this.#child, 'exit');
  }

  /** Waits for the calls under way, and returns all calls. */
  async stop(): Promise<CallRecord[]> {
    if (this.#child.connected) this.#child.send('stop');
    const [code, signal] = await this.#exited;
    if (code !== 0) throw new Error(`the callers ended with ${String(signal ?? code)}`);
    const lines = readFileSync(this.#settings.file, 'utf8').trimEnd().split('\n');
    return lines.filter((line) => line !== '').map((line) => JSON.parse(line) as CallRecord);
  }

  kill(): void {
    this.#child.kill('SIGKILL');
  }
}
