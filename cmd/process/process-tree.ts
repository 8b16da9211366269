/**
 * Starts a command, and can end it with all its descendants. A shell script ends at a signal, but
 * the programs that it runs go on.
 */
import type { ChildProcess, StdioOptions } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';

import { spawn } from 'cross-spawn';

import { EXIT, type ExitCode } from '../exit.ts';
import { listProcesses, readProcess, type ProcessInfo } from './process-list.ts';
import { exitCodeOfSignal } from './signals.ts';
import { killTreeOnWindows } from './taskkill.ts';
import { Watchdog } from './watchdog.ts';

export interface ProcessTreeOptions {
  readonly command: readonly string[];
  readonly environment: NodeJS.ProcessEnv;
  readonly stdio: StdioOptions;
  /**
   * Starts the command in a session and a process group of its own. Signals of the terminal do not
   * reach it then, and it cannot open `/dev/tty`. Windows ignores this option.
   */
  readonly hasOwnGroup: boolean;
  /** If this process dies before `close`, the command is killed after this time. Default 0. */
  readonly graceMs?: number | undefined;
  /** Reports that the command could not be started, or that some of its processes may go on. */
  readonly report: (message: string) => void;
}

/** Exit codes of shells. */
export const COMMAND_NOT_FOUND = 127;
export const COMMAND_NOT_STARTED = 126;

/**
 * Variable that all descendants inherit, even after they have left the group and lost their parent.
 */
const MARK = 'KVORUM_COMMAND_ID';
const IS_WINDOWS = process.platform === 'win32';
const POLL_MS = 50;
/** A process that has not ended this long after SIGKILL hangs in the kernel. */
const KILLED_MS = 1000;

export class ProcessTree {
  readonly child: ChildProcess;
  /** Exit code of the command itself, or 128 + n if signal n ended it. */
  readonly exited: Promise<ExitCode>;
  readonly #mark = `${MARK}=${crypto.randomUUID()}`;
  readonly #hasOwnGroup: boolean;
  /** Start time of the command. None of its descendants is older. */
  readonly #startedAt: number;
  readonly #report: (message: string) => void;
  /** Null on Windows, where Node.js lets its children end with it. */
  readonly #watchdog: Watchdog | null;
  #hasExited = false;
  #isKilled = false;

  constructor({ command, environment, stdio, hasOwnGroup, graceMs = 0, report }: ProcessTreeOptions) {
    const [program = '', ...args] = command;
    this.#hasOwnGroup = hasOwnGroup && !IS_WINDOWS;
    this.#report = report;
    // First, so that the command never runs without it.
    this.#watchdog = IS_WINDOWS ? null : new Watchdog(this.#mark, report);
    this.child = spawn(program, args, {
      stdio,
      env: { ...environment, [MARK]: this.#mark.slice(MARK.length + 1) },
      detached: this.#hasOwnGroup,
    });
    this.#startedAt = this.child.pid === undefined ? 0 : (readProcess(this.child.pid)?.startedAt ?? 0);
    this.setGrace(graceMs);
    this.exited = this.#waitForExit(program);
  }

  /** Changes the option `graceMs`. */
  setGrace(graceMs: number): void {
    const { pid } = this.child;
    this.#watchdog?.order({
      graceMs,
      pid: this.#hasExited ? undefined : pid,
      group: this.#hasOwnGroup ? pid : undefined,
    });
  }

  /** Lets the processes that still run outlive this process. */
  close(): void {
    this.#watchdog?.close();
  }

  /** Sends a signal to the group of the command, as a terminal does. */
  signalGroup(signal: NodeJS.Signals): void {
    if (this.#hasOwnGroup && this.child.pid !== undefined) send(-this.child.pid, signal);
    else this.signalCommand(signal);
  }

  /**
   * Sends a signal to the command, which decides about its own children. On Windows every signal
   * kills, so the command cannot do that, and all its processes are killed.
   */
  signalCommand(signal: NodeJS.Signals): void {
    if (IS_WINDOWS) this.signal(signal);
    else this.child.kill(signal);
  }

  /** Sends a signal to every process. On Windows every signal kills. */
  signal(signal: NodeJS.Signals): void {
    const { pid } = this.child;
    if (pid === undefined) return;
    if (IS_WINDOWS) {
      this.#killOnWindows(pid);
      return;
    }
    // The group at once: a process that starts another one meanwhile cannot escape.
    if (this.#hasOwnGroup) send(-pid, signal);
    for (const { pid: member, group } of this.#members()) {
      if (!this.#hasOwnGroup || group !== pid) send(member, signal);
    }
  }

  /**
   * Ends every process: by SIGTERM, and after `killAfterMs` by SIGKILL. Resolves when they have
   * ended.
   */
  async end(killAfterMs: number): Promise<void> {
    if (!this.#isRunning()) return;
    this.signal('SIGTERM');
    // A stopped process handles no other signal.
    this.signal('SIGCONT');
    if (await this.#hasEndedWithin(killAfterMs)) return;
    this.signal('SIGKILL');
    await this.#hasEndedWithin(KILLED_MS);
  }

  #killOnWindows(pid: number): void {
    if (this.#hasExited || this.#isKilled) return;
    this.#isKilled = true;
    if (!killTreeOnWindows(pid)) this.#report(`taskkill failed: processes that pid ${pid} has started may go on`);
    // The command itself ends even without taskkill.
    this.child.kill('SIGKILL');
  }

  async #hasEndedWithin(ms: number): Promise<boolean> {
    const startedAt = performance.now();
    while (this.#isRunning()) {
      const leftMs = startedAt + ms - performance.now();
      if (leftMs <= 0) return false;
      await delay(Math.min(leftMs, POLL_MS));
    }
    return true;
  }

  #isRunning(): boolean {
    return !this.#hasExited || (!IS_WINDOWS && this.#members().length > 0);
  }

  #members(): readonly ProcessInfo[] {
    const { pid } = this.child;
    const all = listProcesses().filter(({ startedAt }) => startedAt >= this.#startedAt);
    const members = new Set<number>();
    if (pid !== undefined && !this.#hasExited) members.add(pid);
    for (const each of all) {
      if ((this.#hasOwnGroup && each.group === pid) || this.#isMarked(each.pid)) members.add(each.pid);
    }
    // Repeated, because children may stand before their parents in the list.
    for (let size = -1; size !== members.size;) {
      size = members.size;
      for (const each of all) if (members.has(each.parent)) members.add(each.pid);
    }
    return all.filter((each) => members.has(each.pid));
  }

  #isMarked(pid: number): boolean {
    if (process.platform !== 'linux') return false;
    try {
      return readFileSync(`/proc/${pid}/environ`, 'latin1').includes(this.#mark);
    } catch {
      // It belongs to another user, or has ended.
      return false;
    }
  }

  async #waitForExit(program: string): Promise<ExitCode> {
    const { child } = this;
    const code = await new Promise<ExitCode>((resolve) => {
      child.once('error', (error: NodeJS.ErrnoException) => {
        if (child.pid !== undefined) return;
        const isMissing = error.code === 'ENOENT';
        this.#report(`${program}: ${isMissing ? 'command not found' : error.message}`);
        resolve(isMissing ? COMMAND_NOT_FOUND : COMMAND_NOT_STARTED);
      });
      child.once('exit', (exitCode, signal) => {
        this.#hasExited = true;
        resolve(signal === null ? (exitCode ?? EXIT.failure) : exitCodeOfSignal(signal));
      });
    });
    this.#hasExited = true;
    this.setGrace(0);
    return code;
  }
}

function send(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch (error) {
    // ESRCH: the process has ended. EPERM: it runs as another user, or is a zombie on macOS.
    const { code } = error as NodeJS.ErrnoException;
    if (code !== 'ESRCH' && code !== 'EPERM') throw error;
  }
}
