/**
 * An id belongs to one input. If two orders get the same id by mistake, the second caller must not
 * get the receipt of the first order, while nothing is charged for its own.
 */
import { isDeepStrictEqual } from 'node:util';

import { KvorumError } from '../../../errors.ts';
import { inputVersionOf, restartsOf, type FinishedRun, type RunName, type RunRecord } from '../stored/records.ts';
import { storedError, type StoredError } from '../stored/stored-error.ts';

/** Record of a run, open or finished. */
export type StoredStart = RunRecord & Partial<FinishedRun>;

interface AskedStart {
  readonly flow: string;
  readonly id: string;
  /** As its JSON text gives it back. */
  readonly input?: unknown;
  readonly startVersion?: number | undefined;
}

/**
 * Returns the error for a start that has found a run with another input, or else null. The inputs
 * of two different versions are not compared, because a new version may change their form.
 */
export function inputMismatch(start: AskedStart, found: StoredStart | null): KvorumError | null {
  const { flow, id, input, startVersion = 0 } = start;
  if (input === undefined || found === null || !hasOriginalInput(found)) return null;
  const versions = [startVersion, inputVersionOf(found)];
  if ((versions[0] !== versions[1] && !versions.includes(0)) || isDeepStrictEqual(found.input, input)) return null;
  const message =
    `the run ${id} of ${flow} exists with another input, so this start has no effect: ` +
    'give each run an id of its own, or repeat a start with the same input';
  return new KvorumError('ERR_IDEMPOTENCY_MISMATCH', message, { details: { flow, id } });
}

/** Throws the error of `inputMismatch`. */
export function checkSameInput(start: AskedStart, found: StoredStart | null): void {
  const mismatch = inputMismatch(start, found);
  if (mismatch !== null) throw mismatch;
}

/** `continueAsNew` and `restart` replace the input, and a finished run keeps only a short one. */
function hasOriginalInput({ run, input, origin, row, isContinued, isInputShortened }: StoredStart): boolean {
  const isFirstRound = origin === undefined && isContinued !== true && (row?.origin ?? run) === run;
  return input !== undefined && isInputShortened !== true && isFirstRound && restartsOf(run).count === 0;
}

/** Returns the error that a parent gets if the id of its child belongs to another run. */
export function idInUse(child: RunName): StoredError {
  return storedError(new KvorumError('ERR_CAS_FAILED', idInUseMessage(child)));
}

export function idInUseMessage({ flow, id }: RunName): string {
  return `cannot start the child ${id} of ${flow}: another run has this id. Give each child an id of its own`;
}
