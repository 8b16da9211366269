/** Resolves a peer address whose host name stands for several nodes. */
import { isIP } from 'node:net';
import { separateAddresses } from '../base/name-addresses.ts';
import { NAMES } from '../base/name-resolver.ts';
import { formatAddress, isAddress, parseAddress } from './address.ts';

/** Implements `Transport.lookUp` with the resolver of the process. */
export function lookUpAddress(address: string, done: (found: readonly string[] | null) => void, limit?: number): void {
  // A malformed address from another node is never dialled.
  if (!isAddress(address)) return done([address]);
  const { host, port } = parseAddress(address);
  if (isIP(host) !== 0) return done([address]);
  NAMES.addressesOf(host).then(
    (all) => {
      const found = separateAddresses(all, limit).map((each) => formatAddress(each.address, port));
      done(found.length === 0 ? [address] : found);
    },
    // The dial to the name fails in the same way, and reports it.
    () => done(null),
  );
}
