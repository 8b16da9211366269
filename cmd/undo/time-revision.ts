/** Finds the revision that was current at a time. */
import { KvorumError } from '../../src/errors.ts';
import { call, callJson, type Connection } from '../client.ts';

/** Returns the time that was `agoMs` before now, by the clock of a node. Tells how to repeat it. */
export async function timeAgo(connection: Connection, agoMs: number): Promise<number> {
  const { headers } = await call(connection, { method: 'GET', path: '/v1/cluster' });
  const timeMs = Math.max(0, (Date.parse(headers.date ?? '') || Date.now()) - agoMs);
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
      // A node of an earlier release lacks the route, and so knows no time.
      if (error.code !== 'ERR_NOT_FOUND') failures.push(error);
    }
  }
  if (failures.length === connection.endpoints.length) throw failures[0]!;
  throw new KvorumError(
    'ERR_COMPACTED',
    `no node of --endpoints remembers the revision of ${new Date(timeMs).toISOString()}: a node of this release ` +
      `knows the times since its start or the last jump of the clock, for at least a day${failures.map(({ message }) => `; ${message}`).join('')}. ` +
      'Name the other members, give --revision, or take the keys from a backup with --snapshot FILE',
  );
}
