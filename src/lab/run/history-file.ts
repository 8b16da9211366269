/**
 * Keeps a history for the checker, and writes each operation to a file at once, so that the
 * evidence survives a crash of the lab.
 */
import { closeSync, openSync, writeSync } from 'node:fs';

import type { Operation } from '../../checker/index.ts';

const FLUSH_LINES = 200;

export class HistoryFile {
  readonly path: string;
  readonly operations: Operation[] = [];
  readonly #file: number;
  #lines: string[] = [];

  constructor(path: string) {
    this.path = path;
    this.#file = openSync(path, 'w');
  }

  add(operation: Operation): void {
    this.operations.push(operation);
    this.#lines.push(`${JSON.stringify(operation)}\n`);
    if (this.#lines.length >= FLUSH_LINES) this.flush();
  }

  flush(): void {
    writeSync(this.#file, this.#lines.join(''));
    this.#lines = [];
  }

  close(): void {
    this.flush();
    closeSync(this.#file);
  }
}
