/**
 * A token from a file or a function may be replaced a little after it has expired. So pickers and
 * shard maps, which nobody would open again, treat its refusal as an outage.
 */
import { warn } from '../../base/warning.ts';
import type { KvorumError } from '../../errors.ts';
import type { Calls } from './caller.ts';

/**
 * Returns whether a later token may cure `error`, and warns once for each outage. `previous`: error
 * of the attempt before, null if that has succeeded.
 */
export function awaitsToken(caller: Calls, what: string, error: KvorumError, previous: KvorumError | null): boolean {
  const isAwaited = caller.options.renewsToken && error.code === 'ERR_UNAUTHENTICATED';
  if (isAwaited && previous?.code !== error.code) warn(`${what} waits for a new token: ${error.message}`);
  return isAwaited;
}
