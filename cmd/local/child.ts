/** Node process of `kvorum local`, with its log file and the pipe that stops it. */
import { spawn, type ChildProcess } from 'node:child_process';
import { closeSync, openSync, readSync, renameSync, fstatSync, statSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';

import { formatLogLine, parseLogLine, type LogLine } from '../commands/log.ts';

export interface Ready {
  readonly name: string;
  readonly url: string;
  readonly address: string;
  readonly pid: number;
}

const MAX_LOG_BYTES = 16 * 1024 * 1024;
const MAX_READ_BYTES = 256 * 1024;
const WARN = 40;

export class Child {
  readonly name: string;
  readonly logFile: string;
  /** Resolves when the node knows a leader and has caught up. Stays pending if it never does. */
  readonly ready: Promise<Ready>;
  /**
   * Resolves with the reason for the end: `stopped`, `exited with code 1`, `was killed by SIGKILL`.
   */
  readonly exited: Promise<string>;
  info: Ready | null = null;
  alive = true;
  readonly #process: ChildProcess;
  readonly #log: number;
  #readUpTo: number;

  constructor(name: string, home: string, args: readonly string[]) {
    this.name = name;
    this.logFile = path.join(home, `${name}.log`);
    rotate(this.logFile);
    this.#log = openSync(this.logFile, 'a+', 0o600);
    this.#readUpTo = fstatSync(this.#log).size;
    // The node writes to the file itself, so that it never waits for this process to read a pipe.
    this.#process = spawn(process.execPath, [entryPoint(), 'start', ...args], {
      stdio: ['pipe', 'pipe', this.#log],
      // By default, glibc keeps free memory for each thread.
      env: { MALLOC_ARENA_MAX: '2', ...withoutOptions(process.env) },
    });
    // The pipe breaks if the child dies first, which `exited` reports.
    this.#process.stdin?.on('error', () => undefined);
    this.exited = new Promise((resolve) => {
      this.#process.once('error', (error) => {
        this.alive = false;
        resolve(`could not be started: ${error.message}`);
      });
      this.#process.once('exit', (code, signal) => {
        this.alive = false;
        resolve(code === 0 ? 'stopped' : signal === null ? `exited with code ${code}` : `was killed by ${signal}`);
      });
    });
    this.ready = new Promise((resolve) => {
      if (this.#process.stdout === null) return;
      createInterface(this.#process.stdout).on('line', (line) => {
        this.info = JSON.parse(line) as Ready;
        resolve(this.info);
      });
    });
  }

  /** Asks for a graceful stop. Repeating it is harmless: the end of a pipe never forces an exit. */
  askToStop(): void {
    this.#process.stdin?.end();
  }

  kill(): void {
    this.#process.kill('SIGKILL');
  }

  /** Returns log lines of level warn and above since the last call, as text. */
  newWarnings(): string[] {
    const size = fstatSync(this.#log).size;
    const from = Math.max(this.#readUpTo, size - MAX_READ_BYTES);
    const chunk = this.#read(from, size);
    const complete = chunk.lastIndexOf('\n') + 1;
    if (complete === 0) return [];
    this.#readUpTo = from + Buffer.byteLength(chunk.slice(0, complete));
    return chunk
      .slice(0, complete)
      .split('\n')
      .map(parseLogLine)
      .filter((line): line is LogLine => line !== null && line.level >= WARN)
      .map(formatLogLine);
  }

  lastLines(count: number): string[] {
    const size = fstatSync(this.#log).size;
    const lines = this.#read(Math.max(0, size - MAX_READ_BYTES), size)
      .trimEnd()
      .split('\n');
    return lines.slice(-count).map((line) => {
      const parsed = parseLogLine(line);
      return parsed === null ? line : formatLogLine(parsed);
    });
  }

  close(): void {
    closeSync(this.#log);
  }

  #read(from: number, to: number): string {
    const buffer = Buffer.alloc(Math.max(0, to - from));
    const length = readSync(this.#log, buffer, 0, buffer.length, from);
    return buffer.toString('utf8', 0, length);
  }
}

/** `cmd/kvorum.ts` in a checkout, `dist/cmd/kvorum.js` in the package. */
export function entryPoint(): string {
  return path.join(import.meta.dirname, '..', `kvorum${path.extname(import.meta.filename)}`);
}

/** Removes the variables of `kvorum local`. A child gets all its options as flags. */
function withoutOptions(environment: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(environment).filter(([name]) => !name.startsWith('KVORUM_')));
}

/** Renames a log file that is too large. Only one old file is kept. */
function rotate(file: string): void {
  const size = statSync(file, { throwIfNoEntry: false })?.size ?? 0;
  if (size > MAX_LOG_BYTES) renameSync(file, `${file}.1`);
}
