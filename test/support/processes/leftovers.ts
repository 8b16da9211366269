/** Cleans up after this process, however it ends. */
export { removeAfterDeath } from '../../../src/lab/processes/after-death.ts';

/** Turns the signals that end a process into an exit, so that the handlers of `exit` clean up. */
export function exitOnSignals(): void {
  const codes = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 };
  for (const [signal, code] of Object.entries(codes)) process.on(signal, () => process.exit(code));
}
