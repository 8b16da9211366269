/**
 * Watchdog kills the processes of a command if this process dies first, even by SIGKILL.
 *
 * Under `flock`, the job inherits the lock, and so never runs without it. A lease ends with the
 * process that renews it, and the job would run on beside the next holder. So a shell in a session
 * of its own reads a pipe, which the kernel closes at the death of this process. A second Node.js
 * would cost each job 40 MiB.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import type { Socket } from 'node:net';

/**
 * The last line of its input has the orders. A process is stopped before its children are listed,
 * so that it starts no other. The search by the mark is repeated for processes that had no parent.
 */
const SCRIPT = `trap '' HUP INT QUIT TERM USR1 USR2
mark=$1
set -- 0 - -
while read -r orders; do set -- $orders; done
end() {
  kill -s STOP "$1" || return
  for child in $(cat /proc/"$1"/task/*/children || pgrep -P "$1"); do end "$child"; done
  kill -s KILL "$1"
}
[ "$1" = 0 ] || sleep "$1"
[ "$2" = - ] || end "$2"
[ "$3" = - ] || kill -s KILL -- "-$3"
for round in 1 2 3; do
  for pid in $(grep -lF "$mark" /proc/[0-9]*/environ | cut -d / -f 3); do end "$pid"; done
done`;

export interface WatchdogOrders {
  /** Time in which the command may end by itself. */
  readonly graceMs: number;
  /** Undefined after the exit of the command, because another process may get its id. */
  readonly pid: number | undefined;
  /** Undefined if the command shares the group of its caller. */
  readonly group: number | undefined;
}

export class Watchdog {
  readonly #shell: ChildProcess;

  /** `mark`: NAME=VALUE in the environment of all processes of the command. */
  constructor(mark: string, report: (message: string) => void) {
    this.#shell = spawn('/bin/sh', ['-c', SCRIPT, 'watchdog', mark], {
      stdio: ['pipe', 'ignore', 'ignore'],
      env: { PATH: `/usr/bin:/bin:${process.env['PATH']}` },
      cwd: '/',
      detached: true,
    });
    const warn = (cause: string): void => report(`warning: if this process is killed, its command runs on: ${cause}`);
    this.#shell.on('error', (error) => warn(error.message));
    this.#shell.on('exit', () => this.#shell.killed || warn('its watchdog has ended'));
    this.#shell.unref();
    // The pipe breaks only together with one of these events.
    (this.#shell.stdin as Socket | null)?.on('error', () => undefined).unref();
  }

  order({ graceMs, pid, group }: WatchdogOrders): void {
    this.#shell.stdin?.write(`${graceMs / 1000} ${pid ?? '-'} ${group ?? '-'}\n`);
  }

  close(): void {
    if (this.#shell.pid !== undefined) this.#shell.kill('SIGKILL');
  }
}
