/** Holds a lock, leadership or a registration while a command runs. */
import { DEFAULT_TTL_MS, MAX_TTL_MS, MIN_TTL_MS } from '../../src/api/limits.ts';
import type { Hold } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import { EXIT, reportError, type ExitCode } from '../exit.ts';
import { showOwner } from '../output/lock-output.ts';
import { option, type Options } from '../parsing/options.ts';
import { duration, json } from '../parsing/parse.ts';
import { ProcessTree } from '../process/process-tree.ts';
import { hasTerminal as isOnTerminal } from '../process/shutdown.ts';
import { exitCodeOfSignal, Signals } from '../process/signals.ts';

export const HOLDING_OPTIONS = {
  ttl: option({
    flags: '--ttl <duration>',
    description: 'time to live of the lease, after which it expires if this process is killed or cut off: 1s to 24h',
    parse: duration(MIN_TTL_MS, MAX_TTL_MS),
    fallback: DEFAULT_TTL_MS,
    shown: '15s',
    callOnly: true,
  }),
  owner: option({
    flags: '--owner <json>',
    description: 'JSON that describes this process, shown to other users (default: host and pid)',
    parse: json,
    fallback: undefined,
    callOnly: true,
  }),
} satisfies Options;

export const COMMAND_OPTIONS = {
  killAfter: option({
    flags: '--kill-after <duration>',
    description: 'longest time from SIGTERM to SIGKILL, if the command has to be stopped',
    parse: duration(0, 3_600_000),
    fallback: 5000,
    shown: '5s',
    callOnly: true,
  }),
} satisfies Options;

const DUPLICATE_WINDOW_MS = 1000;
/** SIGHUP is not among them: many servers read their configuration again, and go on. */
const DRAINING_SIGNALS: ReadonlySet<NodeJS.Signals> = new Set(['SIGTERM', 'SIGINT', 'SIGQUIT']);

/** Handle of a lock, leadership or registration, as far as `hold` needs it. */
export type Held = Pick<Hold, 'name' | 'lease' | 'signal' | 'guard' | 'remaining' | 'close'> & {
  /** Fencing token. Null for a registration, which has none. */
  readonly token: number | null;
  /** Additional variables for the command, known only after the acquisition. */
  readonly environment?: Readonly<Record<string, string>>;
  /** Turns callers away. A signal that asks for the end reaches the command after that. */
  drain?(): Promise<void>;
};

export interface Holding {
  /** Name in messages, such as `lock "orders"`. */
  readonly what: string;
  /** Command to run. Empty: hold until a signal asks for the end. */
  readonly command: readonly string[];
  /** Variables for the command, in addition to `KVORUM_FENCE` and `KVORUM_LEASE`. */
  readonly environment: Readonly<Record<string, string>>;
  readonly killAfterMs: number;
  /** TTL and lock delay of a lock or leadership. Absent if no successor waits for the end. */
  readonly expiry?: { readonly ttlMs: number; readonly delayMs: number };
  /** Time limit for the release: `--timeout`. */
  readonly releaseMs: number;
  readonly json: boolean;
  /** Acquires again after a loss. */
  readonly again: boolean;
  readonly acquire: (signal: AbortSignal) => Promise<Held>;
  /**
   * Output without a command: `json` or `line` on standard output, `words` on standard error.
   * Default: token and lease.
   */
  readonly describe?: (held: Held) => { readonly json: object; readonly line: string; readonly words: string };
}

/** How a command ended. */
interface Ended {
  readonly code: ExitCode;
  readonly lost: boolean;
}

/**
 * Acquires, runs the command, and releases. Returns the exit code of the command, or 128 + n if
 * signal n ended it. Returns EXIT.lost if the lock was lost meanwhile: then the command was
 * stopped, and its last actions were not protected.
 */
export async function hold(holding: Holding): Promise<ExitCode> {
  const signals = new Signals();
  // Opened before the command shares it. Opening makes a pipe non-blocking for all its processes.
  process.stderr.on('error', () => undefined);
  try {
    for (;;) {
      const held = await acquire(holding, signals);
      if (held === null) return exitCodeOfSignal(signals.endSignal ?? 'SIGTERM');
      const { code, lost } =
        holding.command.length > 0
          ? await runCommand(holding, held, signals)
          : await waitForTheEnd(holding, held, signals);
      const since = performance.now();
      signals.setHandler(() => {
        // One Ctrl-C often arrives twice. A later one exits without waiting for the release.
        if (performance.now() - since >= DUPLICATE_WINDOW_MS) process.exit(code);
      });
      if (!lost) {
        await giveBack(holding, held);
        return code;
      }
      report(lossOf(holding, held), holding);
      // The next acquisition does not wait for this: the old handle is useless.
      held.close().catch(() => undefined);
      if (!holding.again || signals.endSignal !== null) return code;
    }
  } finally {
    signals.close();
  }
}

/** Returns null if a signal has asked for the end. */
async function acquire(holding: Holding, signals: Signals): Promise<Held | null> {
  const giveUp = new AbortController();
  signals.setHandler(() => giveUp.abort());
  let held: Held;
  try {
    if (signals.endSignal !== null) return null;
    held = await holding.acquire(giveUp.signal);
  } catch (error) {
    if (giveUp.signal.aborted) return null;
    throw KvorumError.is(error, 'ERR_LOCK_HELD') ? heldBy(holding.what, error) : error;
  }
  if (signals.endSignal === null) return held;
  await giveBack(holding, held);
  return null;
}

/** Adds the holder to the message of the error. */
function heldBy(what: string, error: KvorumError): KvorumError {
  const { holder } = error.details;
  if (typeof holder !== 'object' || holder === null) return error;
  const { owner, token, since } = holder as { owner?: unknown; token?: unknown; since?: unknown };
  const when = typeof since === 'number' ? ` since ${new Date(since).toISOString()}` : '';
  const text = `${what} is held by ${showOwner(owner)}, token ${String(token)}${when}`;
  return new KvorumError(error.code, text, {
    outcome: error.outcome,
    details: error.details,
    cause: error,
  });
}

/** Runs the command with the terminal, pipes and files of this process. */
async function runCommand(holding: Holding, held: Held, signals: Signals): Promise<Ended> {
  // Loaded late, so that the other commands start faster.
  const { watchRealDeadline } = await import('./stop-deadline.ts');
  if (signals.endSignal !== null) return { code: exitCodeOfSignal(signals.endSignal), lost: false };
  held.guard();
  // On a terminal the command stays in the group in the foreground, which gets Ctrl-C and may read.
  const hasTerminal = isOnTerminal();
  // Before the command starts. Node.js would take SIGUSR1 for a request to start its debugger.
  signals.listenToAll();
  const tree = new ProcessTree({
    command: holding.command,
    environment: { ...process.env, ...environmentOf(held), ...holding.environment },
    stdio: 'inherit',
    hasOwnGroup: !hasTerminal,
    report: (message) => console.error(`kvorum: ${message}`),
  });
  let drained: Promise<void> | undefined;
  signals.setHandler((signal) => {
    // Ctrl-C reaches all processes in the foreground by itself. Passed on, it would reach the
    // command twice.
    const isOfKeyboard = signal === 'SIGINT' || signal === 'SIGQUIT';
    if (hasTerminal && isOfKeyboard) return;
    // A script goes on with its next line, unless Ctrl-C also ends the program that it waits for.
    const pass = (): void =>
      isOfKeyboard && signals.isRedirected ? tree.signalGroup(signal) : tree.signalCommand(signal);
    if (held.drain === undefined || !DRAINING_SIGNALS.has(signal)) pass();
    else void (drained ??= held.drain()).then(pass);
  });
  let ending: Promise<void> | undefined;
  const stop = (): void => void (ending ??= tree.end(holding.killAfterMs));
  held.signal.addEventListener('abort', stop, { once: true });
  if (held.signal.aborted) stop();
  let isCutOff = false;
  const unwatch =
    holding.expiry &&
    watchRealDeadline(held, {
      ...holding.expiry,
      killAfterMs: holding.killAfterMs,
      timeoutMs: holding.releaseMs,
      stop: () => {
        isCutOff = true;
        stop();
      },
      kill: () => tree.signal('SIGKILL'),
    });
  const code = await tree.exited;
  // Read before the listener is removed, because reading it checks the clock again.
  const lost = held.signal.aborted || isCutOff;
  held.signal.removeEventListener('abort', stop);
  // A signal ends the command only. Processes that it has started must not go on without the lock.
  if (lost || signals.endSignal !== null) stop();
  await ending;
  tree.close();
  unwatch?.();
  return lost ? { code: EXIT.lost, lost } : { code, lost };
}

/** Prints the token and waits for a signal or a loss. */
async function waitForTheEnd(
  { what, json: asJson, describe = describeToken }: Holding,
  held: Held,
  signals: Signals,
): Promise<Ended> {
  const { write, writeJson } = await import('../output/output.ts');
  const { json: shown, line, words } = describe(held);
  if (asJson) {
    await writeJson(shown);
  } else {
    await write(`${line}\n`);
    console.error(`kvorum: ${what} is ${words}`);
  }
  return await new Promise<Ended>((resolve) => {
    // Keeps the process alive, which timers of the client do not, and checks the clock.
    const timer = setInterval(() => held.remaining(), 1000);
    const end = (result: Ended): void => {
      clearInterval(timer);
      held.signal.removeEventListener('abort', onLoss);
      resolve(result);
    };
    const onLoss = (): void => end({ code: EXIT.lost, lost: true });
    held.signal.addEventListener('abort', onLoss, { once: true });
    signals.setHandler(() => end({ code: EXIT.ok, lost: false }));
    if (held.signal.aborted) onLoss();
    else if (signals.endSignal !== null) end({ code: EXIT.ok, lost: false });
  });
}

function describeToken({ name, token, lease }: Held): { json: object; line: string; words: string } {
  return {
    json: { name, token, lease },
    line: String(token),
    words: `held, token ${token}, lease ${lease}; Ctrl-C releases it`,
  };
}

function environmentOf({ token, lease, environment }: Held): Record<string, string> {
  return { ...(token !== null && { KVORUM_FENCE: String(token) }), KVORUM_LEASE: lease, ...environment };
}

async function giveBack(holding: Holding, held: Held): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => {
      const text = `${holding.what} could not be released in time; it expires after its time to live`;
      reject(new KvorumError('ERR_TIMEOUT', text, { outcome: 'unknown' }));
    }, holding.releaseMs);
  });
  try {
    await Promise.race([held.close(), late]);
  } catch (error) {
    // Only reported: the exit code of the command matters more.
    report(error, holding);
  } finally {
    clearTimeout(timer);
  }
}

function lossOf({ what }: Holding, held: Held): unknown {
  try {
    held.guard();
  } catch (error) {
    return error;
  }
  return new KvorumError('ERR_LOCK_LOST', `${what} was given up: it could not be renewed in time`);
}

function report(error: unknown, { json: asJson }: Holding): void {
  reportError(error, { json: asJson });
}
