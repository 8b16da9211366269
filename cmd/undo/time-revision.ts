/** Finds the revision that was current at a time. */
import { KvorumError } from '../../src/errors.ts';
import { callJson, type Connection } from '../client.ts';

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
      `knows the times since its start, for at least a day${failures.map(({ message }) => `; ${message}`).join('')}. ` +
      'Name the other members, give --revision, or take the keys from a backup with --snapshot FILE',
  );
}
