/**
 * StepScope tells the calls that a step makes about the run of that step, also inside of another
 * `runInContext`. `execute` and rate limits end their waits when the run is cancelled.
 */
export interface StepScope {
  /** Name of the step in the journal. */
  readonly name: string;
  /** Aborts with a CancelledError when the run is cancelled while this step is under way. */
  readonly cancelSignal: AbortSignal;
  /** Aborts like `cancelSignal`, and also in the repetition that precedes the undo of the step. */
  readonly childSignal: AbortSignal;
  /** Aborts at the `timeout` of the attempt. Its calls of the kit throw from then on. */
  readonly timeoutSignal?: AbortSignal;
  /** A restore may have brought the run back, so the runs that the step starts may have ended. */
  readonly mayBeRestored: boolean;
  /** An earlier attempt of the step has started a run. */
  readonly hadChild: boolean;
  /** Run of the step. `run` is the id of its round. */
  readonly caller: { readonly flow: string; readonly id: string; readonly run: string };
  /** Stores that the step waits for another run. Resolves before that run may start. */
  beforeChild(): Promise<unknown>;
  /** The function of the step waits for the kit: for another run, or for a call of its own run. */
  waitsFor(call: Promise<unknown>): void;
  /** The function of the step has committed a transaction of this service. */
  wrote(write: StepWrite, service: string): void;
  /** Takes `onceHashes` from the earlier and later writes of the step. */
  forbidRetry(): void;
  /** If this attempt is the retry of a lost write: the only transactions that it may commit. */
  readonly lostHashes: readonly number[] | undefined;
}

/** The last transaction of `service.transact` that a step or undo has committed. */
export interface StepWrite {
  readonly revision: number;
  /** Idempotency key of the transaction, if its record is among the keys of the run's service. */
  readonly once?: string | undefined;
  /**
   * Hashes of the keys of `once` of all transactions in which the step has changed keys. Absent if
   * a retry could do something twice, for example because one of them has no such key.
   */
  readonly onceHashes?: readonly number[] | undefined;
  /** A retry has made the write again, but the step has had another outcome. */
  readonly isRepeated?: true;
  /** A restore may have taken the transaction back. See lost-writes.ts. */
  readonly isLost?: true;
  /** Reason why the last retry has not removed `isLost`. */
  readonly problem?: string;
}

/** Limit on `onceHashes`, which then take about 1 KiB of a journal. */
const MAX_ONCE_HASHES = 100;

/** Returns the later of two writes of a step, with the hashes of both. */
export function mergeWrites(earlier: StepWrite, write: StepWrite): StepWrite {
  const last = write.revision < earlier.revision ? earlier : write;
  const all = earlier.onceHashes && write.onceHashes && [...new Set([...earlier.onceHashes, ...write.onceHashes])];
  return { ...last, onceHashes: all !== undefined && all.length <= MAX_ONCE_HASHES ? all : undefined };
}
