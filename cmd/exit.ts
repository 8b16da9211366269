/** Exit codes, on which scripts can rely, and error reports. */
import { KvorumError, messageOf } from '../src/errors.ts';

export const EXIT = {
  ok: 0,
  failure: 1,
  usage: 2,
  notFound: 3,
  /** A condition failed, a lock is held, or the state of the members does not allow the change. */
  condition: 4,
  /** No node could answer, or the outcome of a write is unknown. */
  unavailable: 5,
  /**
   * A lock, leadership, registration or shard was lost, and the command was stopped. EX_SOFTWARE of
   * sysexits.h, a code that commands rarely use.
   */
  lost: 70,
  /**
   * A node has stopped with an error that no restart cures, so its supervisor must not restart it.
   * EX_CONFIG of sysexits.h.
   */
  final: 78,
} as const;

/** A code of EXIT, or the exit code of a command that was run. */
export type ExitCode = number;

/** Error in the command line. */
export class UsageError extends KvorumError {
  constructor(message: string) {
    super('ERR_INVALID_ARGUMENT', message);
    this.name = 'UsageError';
  }
}

/** The user has declined at a prompt. That is no error, so its report has no code. */
export class DeclinedError extends Error {}

export function exitCodeOf(error: unknown): ExitCode {
  if (!KvorumError.is(error)) return EXIT.failure;
  switch (error.code) {
    case 'ERR_CONFIG':
    case 'ERR_INVALID_ARGUMENT':
    case 'ERR_BAD_KEY':
    case 'ERR_IDEMPOTENCY_MISMATCH':
      return EXIT.usage;
    case 'ERR_KEY_NOT_FOUND':
    case 'ERR_NOT_FOUND':
    case 'ERR_LEASE_NOT_FOUND':
      return EXIT.notFound;
    case 'ERR_CAS_FAILED':
    case 'ERR_RUN_FINISHED':
    case 'ERR_LOCK_HELD':
    case 'ERR_MEMBER_EXISTS':
    case 'ERR_MEMBERSHIP_BUSY':
    case 'ERR_NOT_CAUGHT_UP':
    case 'ERR_LAST_VOTER':
    case 'ERR_VOTERS_UNREACHABLE':
    case 'ERR_MEMBER_REMOVED':
    case 'ERR_SHARDS_IN_USE':
    case 'ERR_SHARD_LIMIT':
    case 'ERR_FEATURE_LEVEL':
      return EXIT.condition;
    case 'ERR_LOCK_LOST':
    case 'ERR_REGISTRATION_LOST':
    case 'ERR_SHARD_LOST':
      return EXIT.lost;
    case 'ERR_UNAVAILABLE':
    case 'ERR_NO_LEADER':
    case 'ERR_OVERLOADED':
    case 'ERR_CLOSED':
    case 'ERR_SESSION_EXPIRED':
    case 'ERR_RATE_LIMITED':
    case 'ERR_TIMEOUT':
    case 'ERR_REQUEST_TIMEOUT':
      return EXIT.unavailable;
    default:
      return error.outcome === 'unknown' ? EXIT.unavailable : EXIT.failure;
  }
}

/** Errors that a node meets again at each start, until a person changes its data or its options. */
const FINAL: ReadonlySet<KvorumError['code']> = new Set([
  'ERR_MEMBER_REMOVED',
  'ERR_MEMBER_REPLACED',
  'ERR_BAD_TOKEN',
  'ERR_WRONG_PROTOCOL',
  'ERR_DATA_VERSION',
  'ERR_DATA_DIR_FOREIGN',
]);

/** Returns the exit code of a node that could not start, or has failed while it ran. */
export function exitCodeOfNode(error: unknown, stage: 'start' | 'running'): ExitCode {
  if (KvorumError.is(error) && FINAL.has(error.code)) return EXIT.final;
  // The member would be a second cluster. Other refusals with this code end with their cause.
  if (KvorumError.is(error, 'ERR_WRONG_CLUSTER') && 'otherCluster' in error.details) return EXIT.final;
  if (KvorumError.is(error, 'ERR_CONFIG') && 'neededHeapBytes' in error.details) return EXIT.final;
  if (stage === 'running') return EXIT.failure;
  // The next start may repair the damage that a running member has found.
  return KvorumError.is(error, 'ERR_CORRUPT') ? EXIT.final : exitCodeOf(error);
}

/** Advice for operators after a node has failed or did not start. */
const ADVICE: Readonly<Partial<Record<KvorumError['code'], string>>> = {
  ERR_STORE_POISONED:
    'make room or repair the disk, then start the node again: it replays what was synced and catches up from the others',
  ERR_CORRUPT:
    'keep a copy of the data directory. A member repairs only its state, and only from another member: if its log is damaged, ' +
    'replace it. See "A corrupt data directory" in docs/operate/damaged-members.md',
  ERR_INVARIANT: 'keep a copy of the data directory and the log, and report it as a bug; then start the node again',
  ERR_BAD_TOKEN: 'create a new token with `kvorum token create` on a node of the cluster',
  ERR_ADDRESS_IN_USE: 'stop the process that listens there, or choose another address with --listen or --http',
};

export function adviceFor(error: unknown): string | null {
  return KvorumError.is(error) ? (ADVICE[error.code] ?? null) : null;
}

export interface ReportOptions {
  readonly json?: boolean;
  readonly stack?: boolean;
  readonly advice?: boolean;
}

/** Writes one line to standard error: `kvorum: ERR_X: message`, or an object with `json`. */
export function reportError(error: unknown, options: ReportOptions = {}): void {
  if (error instanceof DeclinedError) return console.error(`kvorum: ${error.message}`);
  const code = KvorumError.is(error) ? error.code : 'ERR_INTERNAL';
  const message = messageOf(error);
  const advice = options.advice === true ? adviceFor(error) : null;
  if (options.json) {
    const details = KvorumError.is(error) ? { outcome: error.outcome, ...error.details } : {};
    console.error(JSON.stringify({ code, detail: message, ...details, ...(advice === null ? {} : { advice }) }));
  } else {
    console.error(`kvorum: ${code}: ${message}${advice === null ? '' : ` (${advice})`}`);
  }
  if (options.stack && error instanceof Error && error.stack !== undefined) {
    console.error(error.stack);
    if (error.cause instanceof Error && error.cause.stack !== undefined) console.error('caused by', error.cause.stack);
  }
}
