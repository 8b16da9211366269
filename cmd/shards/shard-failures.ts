/** Reads which instances of a shard space cannot work, and why. */
import { FAILING_SUFFIX, failingInstances } from '../../src/api/shard-failures.ts';
import type { FailingInstance, FailureEntry } from '../../src/api/shard-failures.ts';
import { KvorumError } from '../../src/errors.ts';
import { callJson, type Connection } from '../requests/client.ts';
import { encodeName } from '../parsing/keys.ts';

/** Returns none to a caller that may not read them. `isStale`: also works without a leader. */
export async function readFailing(connection: Connection, space: string, isStale = false): Promise<FailingInstance[]> {
  const path = `/v1/services/${encodeName(space + FAILING_SUFFIX)}`;
  try {
    const answer = await callJson(connection, { method: 'GET', path, query: isStale ? { consistency: 'stale' } : {} });
    return failingInstances((answer as { readonly instances: readonly FailureEntry[] }).instances);
  } catch (error) {
    if (KvorumError.is(error, 'ERR_FORBIDDEN')) return [];
    throw error;
  }
}
