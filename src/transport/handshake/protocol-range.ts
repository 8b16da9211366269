/**
 * Versions of the wire format between peers. A node supports a range of versions, and two peers use
 * the newest version that both support. So a cluster can be upgraded one node at a time.
 */
import { isCount } from '../../base/count.ts';
import type { Hello } from '../types.ts';

export type ProtocolRange = readonly [oldest: number, newest: number];

/** Versions that this release supports. `node/frame-table.ts` has the frames that each adds. */
export const PROTOCOL_RANGE: ProtocolRange = [1, 5];

/**
 * Returns the versions that a peer supports, from `extra.protocols` in its Hello. A peer of the
 * first release sends a single version, in `protocol`.
 */
export function protocolRangeOf({ protocol, extra }: Pick<Hello, 'protocol' | 'extra'>): ProtocolRange {
  const given = extra['protocols'];
  if (!Array.isArray(given) || given.length !== 2) return [protocol, protocol];
  const [oldest, newest] = given as unknown[];
  return isCount(oldest) && isCount(newest) && oldest <= newest ? [oldest, newest] : [protocol, protocol];
}

/**
 * Returns the version of frames between this node and a peer: the newest that both support, or null
 * if there is none.
 */
export function protocolWith(hello: Pick<Hello, 'protocol' | 'extra'>, own = PROTOCOL_RANGE): number | null {
  const theirs = protocolRangeOf(hello);
  const newest = Math.min(own[1], theirs[1]);
  return newest >= Math.max(own[0], theirs[0]) ? newest : null;
}
