/**
 * Versions that nodes tell each other in their Hello: of the software, of the feature level and of
 * the protocol.
 */
import { parseFeatureLevel } from '../../machine/feature-level.ts';
import { PROTOCOL_RANGE, protocolRangeOf, type ProtocolRange } from '../../transport/handshake/protocol-range.ts';
import type { Hello } from '../../transport/types.ts';

/** Version of this package, the same as in package.json. */
export const VERSION = '0.11.0';

const MAX_VERSION_LENGTH = 64;

export interface NodeVersions {
  /** Software version; null if a peer of the first release does not send it. */
  readonly version: string | null;
  /** Highest feature level that the software supports. */
  readonly featureLevel: number;
  readonly protocols: ProtocolRange;
}

/** Versions that this node sends in `Hello.extra`. */
export function ownVersions(featureLevel: number): NodeVersions {
  return { version: VERSION, featureLevel, protocols: PROTOCOL_RANGE };
}

export function versionsOf(hello: Hello): NodeVersions {
  const { version, featureLevel } = hello.extra;
  return {
    version: typeof version === 'string' && version.length <= MAX_VERSION_LENGTH ? version : null,
    featureLevel: parseFeatureLevel(featureLevel),
    protocols: protocolRangeOf(hello),
  };
}

/**
 * Recognises a peer of the first release, which sends no version. Members of that release give
 * agents the secret, and its agents need it.
 */
export function isFirstRelease(hello: Hello): boolean {
  return versionsOf(hello).version === null;
}
