/**
 * Versions that nodes tell each other in their Hello: of the software, of the feature level and of
 * the protocol.
 */
import { parseFeatureLevel } from '../../machine/feature-level.ts';
import {
  PROTOCOL_RANGE,
  protocolRangeOf,
  releaseOf,
  type ProtocolRange,
} from '../../transport/handshake/protocol-range.ts';
import type { Hello } from '../../transport/types.ts';

/** Version of this package, the same as in package.json. */
export const VERSION = '0.11.0';

export interface NodeVersions {
  /** Software version; null if the Hello has a malformed one. */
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
  return {
    version: releaseOf(hello),
    featureLevel: parseFeatureLevel(hello.extra['featureLevel']),
    protocols: protocolRangeOf(hello),
  };
}
