/**
 * Cleans up after this process, however it ends. A library must not handle signals, and nobody can
 * handle SIGKILL. So a shell waits at a pipe from this process, which the kernel closes at its
 * death. Windows has no such shell, but ends child processes with their parent by itself.
 */
import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';

/** Dying processes may still write, so the directory is removed until it stays away. */
const REMOVE = `
for try in 1 2 3 4 5 6 7 8 9 10; do
  rm -rf "$1"
  sleep 0.5
  [ -e "$1" ] || exit 0
done
`;

/** Removes a directory after the death of this process, unless the returned function is called. */
export function removeAfterDeath(directory: string): () => void {
  return runAfterDeath(REMOVE, directory);
}

/** As `removeAfterDeath`, but kills a process, or a process group if `pid` is negative. */
export function killAfterDeath(pid: number): () => void {
  return runAfterDeath('kill -9 "$1"', String(pid));
}

function runAfterDeath(script: string, argument: string): () => void {
  if (process.platform === 'win32') return () => undefined;
  // In its own process group: Ctrl-C must not end it before it has done its work.
  const shell = spawn('/bin/sh', ['-c', `read line && exit\n${script}`, 'sh', argument], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
  });
  // Without the shell, an orderly end still cleans up.
  shell.on('error', () => undefined).unref();
  const pipe = (shell.stdin as Socket).on('error', () => undefined).unref();
  return () => void pipe.end('\n');
}
