/** Signals of a long-running command, which reacts differently in each phase. */
import { closeSync, openSync } from 'node:fs';
import os from 'node:os';

import { hasTerminal } from './shutdown.ts';

/** Signals that ask a process to end. */
const ENDING = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const;
/** Signals whose meaning the receiver defines. */
const OTHER = ['SIGUSR1', 'SIGUSR2'] as const;
/** Time that a shell may need to exit, after it has sent SIGHUP to its jobs. */
const LOGOUT_MS = 2000;

export class Signals {
  /** First signal that has asked for the end, null for none. */
  endSignal: NodeJS.Signals | null = null;
  /** The session has a terminal, but no standard stream is on it, as under `nohup`. */
  readonly isRedirected = !hasTerminal() && hasSessionTerminal();
  #handler: (signal: NodeJS.Signals) => void = () => undefined;
  readonly #listeners: (() => void)[] = [];

  constructor() {
    for (const signal of ENDING) {
      this.#listen(signal, () => (signal === 'SIGHUP' && this.isRedirected ? this.#onHangUp() : this.#end(signal)));
    }
  }

  /** Sets the reaction to signals from now on. */
  setHandler(meaning: (signal: NodeJS.Signals) => void): void {
    this.#handler = meaning;
  }

  /** Also listens to SIGUSR1 and SIGUSR2, which replaces their default reaction. */
  listenToAll(): void {
    for (const signal of OTHER) this.#listen(signal, () => this.#handler(signal));
  }

  close(): void {
    for (const stop of this.#listeners.splice(0)) stop();
  }

  #end(signal: NodeJS.Signals): void {
    if (signal === 'SIGINT' && process.platform !== 'win32')
      process.off('exit', dieOfInterrupt).on('exit', dieOfInterrupt);
    this.endSignal ??= signal;
    this.#handler(signal);
  }

  /**
   * Node.js resets the SIGHUP that `nohup` ignores. So the signal counts only if the terminal
   * outlasts it: a person has sent it then, for example to let a server read its files again.
   */
  #onHangUp(): void {
    const timer = setTimeout(() => hasSessionTerminal() && this.#end('SIGHUP'), LOGOUT_MS);
    this.#listeners.push(() => clearTimeout(timer));
  }

  #listen(signal: NodeJS.Signals, listener: () => void): void {
    process.on(signal, listener);
    this.#listeners.push(() => process.off(signal, listener));
  }
}

/** After Ctrl-C, bash stops its script only if the signal has ended the command, not an exit. */
function dieOfInterrupt(code: number): void {
  if (code === exitCodeOfSignal('SIGINT')) process.removeAllListeners('SIGINT').kill(process.pid, 'SIGINT');
}

function hasSessionTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', 'r'));
    return true;
  } catch {
    // The session has none, or has lost it.
    return false;
  }
}

/** Exit code that shells report for a process that a signal has ended. */
export function exitCodeOfSignal(signal: NodeJS.Signals): number {
  return 128 + (os.constants.signals[signal] ?? 0);
}
