/** Cleans up after this process, however it ends. */
import { spawn } from 'node:child_process';

/**
 * Waits for the end of its standard input. Processes that die with their parent may still write for
 * a moment, so the directory is removed until it stays away.
 */
const REMOVE = `
cat > /dev/null
for try in 1 2 3 4 5 6 7 8 9 10; do
  rm -rf "$1"
  sleep 0.5
  [ -e "$1" ] || exit 0
done
`;

/** Removes a directory after the death of this process, also by SIGKILL. */
export function removeAfterDeath(directory: string): void {
  // In its own process group: Ctrl-C must not end it before it has done its work.
  const remover = spawn('sh', ['-c', REMOVE, 'sh', directory], { stdio: ['pipe', 'ignore', 'ignore'], detached: true });
  remover.on('error', () => undefined);
  remover.unref();
  (remover.stdin as unknown as { unref(): void }).unref();
}

/** Turns the signals that end a process into an exit, so that the handlers of `exit` clean up. */
export function exitOnSignals(): void {
  const codes = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 };
  for (const [signal, code] of Object.entries(codes)) process.on(signal, () => process.exit(code));
}
