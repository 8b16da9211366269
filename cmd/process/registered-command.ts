/**
 * Runs the command of `kvorum service register`. A signal that asks for the end first takes the
 * instance out of all pickers, and reaches the command after that.
 */
import type { Registration } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { EXIT, reportError, type ExitCode } from '../exit.ts';
import { ProcessTree } from './process-tree.ts';
import { hasTerminal as isOnTerminal } from './shutdown.ts';
import { exitCodeOfSignal, Signals } from './signals.ts';

export interface RegisteredCommand {
  readonly command: readonly string[];
  readonly address: string;
  readonly drainDelayMs: number;
  readonly killAfterMs: number;
  /** Time limit for the deregistration. */
  readonly releaseMs: number;
  readonly json: boolean;
  readonly register: (signal: AbortSignal) => Promise<Registration>;
}

/** SIGHUP is not among them: many servers read their configuration again, and go on. */
const DRAINING_SIGNALS: ReadonlySet<NodeJS.Signals> = new Set(['SIGTERM', 'SIGINT', 'SIGQUIT']);
/** One Ctrl-C often arrives twice. */
const DUPLICATE_WINDOW_MS = 1000;

/** Returns the exit code of the command, or EXIT.lost if the registration has ended before. */
export async function runRegistered(options: RegisteredCommand): Promise<ExitCode> {
  const signals = new Signals();
  // Opened before the command shares it. Opening makes a pipe non-blocking for all its processes.
  process.stderr.on('error', () => undefined);
  try {
    const giveUp = new AbortController();
    signals.setHandler(() => giveUp.abort());
    const registration = await options.register(giveUp.signal).catch((error: unknown) => {
      if (giveUp.signal.aborted) return null;
      throw error;
    });
    if (registration === null) return exitCodeOfSignal(signals.endSignal ?? 'SIGTERM');
    const code =
      signals.endSignal === null ? await run(options, registration, signals) : exitCodeOfSignal(signals.endSignal);
    const since = performance.now();
    signals.setHandler(() => {
      if (performance.now() - since >= DUPLICATE_WINDOW_MS) process.exit(code);
    });
    await deregister(options, registration);
    return code;
  } finally {
    signals.close();
  }
}

async function run(options: RegisteredCommand, registration: Registration, signals: Signals): Promise<ExitCode> {
  registration.guard();
  const hasTerminal = isOnTerminal();
  // Before the command starts. Node.js would take SIGUSR1 for a request to start its debugger.
  signals.listenToAll();
  const tree = new ProcessTree({
    command: options.command,
    environment: {
      ...process.env,
      KVORUM_LEASE: registration.lease,
      KVORUM_INSTANCE: registration.instance,
      KVORUM_SERVICE: registration.name,
      KVORUM_ADDRESS: options.address,
    },
    stdio: 'inherit',
    hasOwnGroup: !hasTerminal,
    report: (message) => console.error(`kvorum: ${message}`),
  });
  let drained: Promise<void> | undefined;
  signals.setHandler((signal) => {
    // Ctrl-C reaches all processes in the foreground of a terminal by itself.
    if (hasTerminal && (signal === 'SIGINT' || signal === 'SIGQUIT')) return;
    if (!DRAINING_SIGNALS.has(signal)) return tree.signalCommand(signal);
    void (drained ??= registration.drain(options.drainDelayMs)).then(() => tree.signalCommand(signal));
  });
  let ending: Promise<void> | undefined;
  const stop = (): void => void (ending ??= tree.end(options.killAfterMs));
  registration.signal.addEventListener('abort', stop, { once: true });
  const code = await tree.exited;
  const isLost = registration.signal.aborted;
  registration.signal.removeEventListener('abort', stop);
  // A signal ends the command only, and not the processes that it has started.
  if (signals.endSignal !== null) stop();
  await ending;
  if (isLost) reportError(registration.signal.reason, options);
  return isLost ? EXIT.lost : code;
}

/** Only reports errors: the exit code of the command matters more. */
async function deregister(options: RegisteredCommand, registration: Registration): Promise<void> {
  const text = `service ${JSON.stringify(registration.name)} could not be released in time; it expires after its time to live`;
  let failure: unknown = new KvorumError('ERR_TIMEOUT', text, { outcome: 'unknown' });
  const closed = registration.close().then(
    () => (failure = null),
    (error: unknown) => (failure = error),
  );
  const { REAL_ENVIRONMENT, within } = await import('../../src/client/environment.ts');
  await within(REAL_ENVIRONMENT, options.releaseMs, closed);
  if (failure !== null) reportError(failure, options);
}
