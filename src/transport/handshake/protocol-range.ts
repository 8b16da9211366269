/**
 * Versions of the wire format between peers. A node supports a range of versions, and two peers use
 * the newest version that both support. So a cluster can be upgraded one node at a time.
 */
import { isCount } from '../../base/count.ts';
import type { AdmissionResult, Hello } from '../types.ts';

export type ProtocolRange = readonly [oldest: number, newest: number];

/** Versions that this release supports. `node/frame-table.ts` has the frames that each adds. */
export const PROTOCOL_RANGE: ProtocolRange = [5, 5];

/** First release that has `PROTOCOL_RANGE[0]`. Peers of older releases are refused. */
const OLDEST_RELEASE = '0.10.0';
const MAX_VERSION_LENGTH = 64;

/** Returns the versions that a peer supports: `extra.protocols`, or else only `protocol`. */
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

/** Returns the software version in a Hello; null if it has none. */
export function releaseOf({ extra: { version } }: Pick<Hello, 'extra'>): string | null {
  return typeof version === 'string' && version.length <= MAX_VERSION_LENGTH ? version : null;
}

export function isTooOld(hello: Hello): boolean {
  return protocolRangeOf(hello)[1] < PROTOCOL_RANGE[0];
}

/**
 * Returns the refusal of a peer that has no version in common with this node. Both sides show the
 * message, so it names both.
 */
export function protocolRefusal(own: Hello, peer: Hello): AdmissionResult {
  const runs = (hello: Hello): string => `${hello.name} runs Kvorum ${releaseOf(hello) ?? 'of an unknown version'}`;
  const message = isTooOld(peer)
    ? `${runs(peer)}, but ${runs(own)}, which works only with ${OLDEST_RELEASE} or newer: upgrade all members, agents ` +
      `and clients to ${OLDEST_RELEASE} first, or stop them all and start the new version on their data`
    : `${runs(peer)}, which no longer speaks protocol ${PROTOCOL_RANGE[1]}, and ${runs(own)}: upgrade ${own.name}`;
  return { ok: false, code: 'ERR_WRONG_PROTOCOL', message };
}
