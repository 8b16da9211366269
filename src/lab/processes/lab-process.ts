/**
 * A program that can be killed, paused and started again, with one log for all its starts. It never
 * outlives this process, even if it is paused and this process gets SIGKILL.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import { appendFileSync, closeSync, existsSync, openSync, readFileSync } from 'node:fs';

import { killAfterDeath } from './after-death.ts';
import { isGroupRunning, signalGroup } from './process-group.ts';

const GROUP_POLL_MS = 50;

/** End of a process. Both fields are null if the program could not be started. */
export interface Exit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export interface Launch {
  readonly command: readonly string[];
  readonly cwd?: string | undefined;
  /** Gives the program pipes as standard input and output. Otherwise it writes to the log. */
  readonly hasPipes: boolean;
  /** Signals also reach the processes that it starts, as `npm start` or a shell script does. */
  readonly hasOwnGroup: boolean;
}

/** Environment of this process, without variables that would configure Kvorum. */
export function cleanEnvironment(extra: Readonly<Record<string, string>> = {}): Record<string, string> {
  const entries = Object.entries(process.env).filter(
    (entry): entry is [string, string] => entry[1] !== undefined && !entry[0].startsWith('KVORUM_'),
  );
  return { ...Object.fromEntries(entries), ...extra };
}

export abstract class LabProcess {
  readonly name: string;
  /** Additional environment variables of the next starts. */
  readonly env: Record<string, string> = {};
  /** Functions that are called when a process has started, and when it has ended. */
  readonly listeners = new Set<() => void>();
  readonly #logFile: string;
  #child: ChildProcess | null = null;
  #isGroup = false;
  #exit: Promise<Exit> = Promise.resolve({ code: null, signal: null });
  #lastExit: Exit | null = null;
  #isPaused = false;
  #wasAskedToEnd = false;

  constructor(name: string, logFile: string) {
    this.name = name;
    this.#logFile = logFile;
  }

  /** Starts the process. */
  abstract start(): void;

  /** Resolves when the started process serves. Rejects if it ends, or takes too long. */
  abstract ready(): Promise<unknown>;

  /** Throws if the process is down. */
  get pid(): number {
    const pid = this.#child?.pid;
    if (pid === undefined) throw new Error(`${this.name} is not running`);
    return pid;
  }

  get alive(): boolean {
    return this.#child !== null;
  }

  get paused(): boolean {
    return this.#isPaused;
  }

  /** Resolves when the process ends. */
  get exited(): Promise<Exit> {
    return this.#exit;
  }

  /** Exit of the last process; null while it runs, and before the first start. */
  get lastExit(): Exit | null {
    return this.#lastExit;
  }

  /** Whether `kill` was called since the last start. */
  get wasAskedToEnd(): boolean {
    return this.#wasAskedToEnd;
  }

  /** Sends the signal, and resolves when the process has ended, with its group if it has one. */
  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Exit> {
    this.#wasAskedToEnd ||= this.alive;
    this.#signal(signal);
    // A paused process handles no signal but SIGKILL.
    if (this.#isPaused && signal !== 'SIGKILL') this.resume();
    return await this.#exit;
  }

  pause(): void {
    this.#isPaused = this.alive;
    this.#signal('SIGSTOP');
  }

  resume(): void {
    this.#isPaused = false;
    this.#signal('SIGCONT');
  }

  /** Log of all starts. */
  logs(): string {
    return existsSync(this.#logFile) ? readFileSync(this.#logFile, 'utf8') : '';
  }

  logTail(lines = 20): string {
    return `--- ${this.name} ---\n${this.logs().trimEnd().split('\n').slice(-lines).join('\n')}`;
  }

  /** Resident memory, bytes. Linux only. */
  residentBytes(): number {
    const match = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${this.pid}/status`, 'utf8'));
    return Number(match?.[1]) * 1024;
  }

  /** Whether the first process has exited, and only others of its group still run. */
  protected get hasOnlyDescendants(): boolean {
    return this.#child !== null && (this.#child.exitCode ?? this.#child.signalCode) !== null;
  }

  protected launch({ command: [program = '', ...args], cwd, hasPipes, hasOwnGroup }: Launch): ChildProcess {
    if (this.#child !== null) throw new Error(`${this.name} is already running`);
    this.#isGroup = hasOwnGroup && process.platform !== 'win32';
    const log = openSync(this.#logFile, 'a');
    let child: ChildProcess;
    try {
      child = spawn(program, args, {
        stdio: hasPipes ? ['pipe', 'pipe', log] : ['ignore', log, log],
        env: cleanEnvironment(this.env),
        detached: this.#isGroup,
        cwd,
      });
    } finally {
      closeSync(log);
    }
    child.stdin?.on('error', () => undefined);
    this.#wasAskedToEnd = false;
    this.#lastExit = null;
    const { pid } = child;
    if (pid === undefined) {
      this.#exit = new Promise((resolve) => {
        child.once('error', ({ message }) => {
          appendFileSync(this.#logFile, `${message}\n`);
          resolve((this.#lastExit = { code: null, signal: null }));
        });
      });
      return child;
    }
    this.#child = child;
    const dismiss = killAfterDeath(this.#isGroup ? -pid : pid);
    this.#exit = new Promise((resolve) => {
      const ended = (code: number | null, signal: NodeJS.Signals | null): void => {
        // `npm start` exits at SIGTERM at once, while the service behind it is still shutting down.
        if (this.#isGroup && this.#wasAskedToEnd && isGroupRunning(pid)) {
          setTimeout(ended, GROUP_POLL_MS, code, signal);
          return;
        }
        // Otherwise, as in a container, the other processes end with the first one.
        if (this.#isGroup) this.#signal('SIGKILL');
        dismiss();
        this.#child = null;
        this.#isPaused = false;
        resolve((this.#lastExit = { code, signal }));
        for (const listener of this.listeners) listener();
      };
      child.once('exit', ended);
    });
    for (const listener of this.listeners) listener();
    return child;
  }

  #signal(signal: NodeJS.Signals): void {
    if (this.#child === null) return;
    if (this.#isGroup) signalGroup(this.pid, signal);
    else this.#child.kill(signal);
  }
}
