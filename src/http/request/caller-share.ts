/**
 * Counts the requests and connections of HTTP towards the share of their caller, while there is an
 * access policy.
 */
import type { Socket } from 'node:net';

import type { KvorumError } from '../../errors.ts';
import type { CallerShare, CallerShares } from '../../node/api/access/caller-shares.ts';
import type { Caller } from '../../api/access.ts';
import type { Connection } from '../connection.ts';
import type { RouteRules } from './route-rules.ts';

/**
 * Admits a request. Returns the share that it counts towards, null if it is not counted, or why it
 * is refused.
 */
export function enterShare(
  shares: CallerShares,
  caller: Caller | null,
  { connection, socket }: { readonly connection: Connection; readonly socket: Socket },
  { always, open, unlimited = false }: RouteRules,
): KvorumError | CallerShare | null {
  if (always || open || !shares.active) return null;
  shares.count(caller);
  const from = socket.remoteAddress ?? '';
  const { counted } = connection;
  // Most connections have a single caller, whose share is known.
  const share = counted?.caller === caller ? counted.share : shares.of(caller, from);
  if (!unlimited) {
    const refused =
      (counted === null ? shares.connectionRefusal(caller, from) : null) ?? shares.requestRefusal(caller, from, share);
    if (refused !== null) {
      shares.release(share);
      return refused;
    }
    if (counted === null) {
      share.connections++;
      connection.counted = { caller, share };
      socket.once('close', () => {
        share.connections--;
        shares.release(share);
      });
    }
  }
  share.requests++;
  return share;
}

export function leaveShare(shares: CallerShares, share: CallerShare): void {
  share.requests--;
  shares.release(share);
}
