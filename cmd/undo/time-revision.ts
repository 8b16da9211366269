/** Finds the revision that was current at a time. */
import { KvorumError } from '../../src/errors.ts';
import { call, callJson, type Connection } from '../requests/client.ts';

/** Difference between two right clocks. The header `Date` has whole seconds, and travels. */
const MAX_DIFFERENCE_MS = 10_000;

/**
 * Returns the time that was `agoMs` before now, and tells how to repeat it. Throws ERR_CONFIG if
 * the clocks of a node and of this machine differ, since either may be the wrong one.
 */
export async function timeAgo(connection: Connection, agoMs: number): Promise<number> {
  const { endpoint, headers } = await call(connection, { method: 'GET', path: '/v1/cluster' });
  const nowMs = Date.parse(headers.get('date') ?? '') || Date.now();
  if (Math.abs(nowMs - Date.now()) > MAX_DIFFERENCE_MS) {
    const times = `${new Date(nowMs).toISOString()} at ${endpoint.origin}, and ${new Date().toISOString()} here`;
    throw new KvorumError('ERR_CONFIG', `an age needs right clocks, but it is ${times}: give a time or --revision`);
  }
  const timeMs = Math.max(0, nowMs - agoMs);
  console.error(`kvorum: to repeat this undo later, give --time ${new Date(timeMs).toISOString()}`);
  return timeMs;
}

/**
 * Asks one endpoint after the other, because each member remembers only the times since its start.
 * Throws ERR_COMPACTED if no member remembers the time.
 */
export async function revisionAt(connection: Connection, timeMs: number): Promise<number> {
  const request = { method: 'GET', path: '/v1/revision', query: { time: timeMs } } as const;
  const failures: KvorumError[] = [];
  for (const endpoint of connection.endpoints) {
    try {
      const answer = await callJson({ ...connection, endpoints: [endpoint] }, request);
      const { revision } = answer as { readonly revision: number | null };
      if (revision !== null) return revision;
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      // An agent lacks the route, and so knows no time.
      if (error.code !== 'ERR_NOT_FOUND') failures.push(error);
    }
  }
  if (failures.length === connection.endpoints.length) throw failures[0]!;
  throw new KvorumError(
    'ERR_COMPACTED',
    `no node of --endpoints remembers the revision of ${new Date(timeMs).toISOString()}: a member ` +
      `knows the times since its start or the last jump of the clock, for at least a day${failures.map(({ message }) => `; ${message}`).join('')}. ` +
      'Name the other members, give --revision, or take the keys from a backup with --snapshot FILE',
  );
}
