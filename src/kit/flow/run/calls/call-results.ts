/** Answers that the function of a flow gets for its steps and waits. */
import { KvorumError } from '../../../../errors.ts';
import { ownCopy } from '../../../own-copy.ts';
import { withPlaceholders } from '../../../placeholders.ts';
import { resultName, type StoredValue } from '../../stored/records.ts';
import { restoredError, type StoredError } from '../../stored/stored-error.ts';

/** Returns the result of a step or wait as the function gets it, or throws its error. */
export function valueOf(
  name: string,
  { result, lost, error }: StoredValue & { readonly error?: StoredError },
  cause?: unknown,
): unknown {
  if (error !== undefined) throw restoredError(error, cause);
  return lost === undefined ? ownCopy(result) : withPlaceholders(resultName(name), ownCopy(result), lost);
}

/** A function that must not continue ends here. */
export function forever(): Promise<never> {
  return new Promise(() => undefined);
}

/** Returns the reason why a run is stuck whose code calls a stored step with another type. */
export function otherType(name: string, asked: string, stored: string): string {
  const text = `the journal has ${decodeURIComponent(name)} as a ${stored}, and the code uses it as a ${asked}`;
  return `${text}: give the new one another name`;
}

/** Whether a step has used an entity of another instance, which no further attempt can fix. */
export function isForeignEntity(error: unknown): boolean {
  const causes = [error, error instanceof Error && error.cause];
  return causes.some((cause) => KvorumError.is(cause, 'ERR_NOT_OWNER') && 'entity' in cause.details);
}
