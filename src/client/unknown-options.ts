/** Refuses options that a call does not have, for example misspelled ones. */
import { invalidOption } from '../errors.ts';

/** Throws ERR_INVALID_ARGUMENT for a value whose name is not in `known`, for example misspelled. */
export function refuseOthers(given: object, known: readonly string[]): void {
  for (const [name, value] of Object.entries(given)) {
    if (value !== undefined && !known.includes(name)) throw invalidOption(name, 'is unknown');
  }
}
