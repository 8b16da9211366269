/** Decides which addresses of a DNS name are endpoints of their own, for nodes and clients. */

/** An address of a name, as `dns.lookup` returns it. */
export interface FoundAddress {
  readonly address: string;
  readonly family: number;
}

/** Limit on the addresses of one name. Each may cost a connection. */
const MAX_ADDRESSES = 32;

/**
 * Returns the addresses if the name stands for several machines, and none if it stands for one. One
 * address of IPv4 and one of IPv6 count as one machine: a connection to the name tries both.
 */
export function separateAddresses(found: readonly FoundAddress[], limit = MAX_ADDRESSES): readonly FoundAddress[] {
  // An address with a zone, such as fe80::1%eth0, fits neither a URL nor a peer address.
  const usable = found.filter(({ address }) => !address.includes('%'));
  const unique = [...new Map(usable.map((each) => [each.address, each])).values()];
  return unique.length > new Set(unique.map(({ family }) => family)).size ? unique.slice(0, limit) : [];
}

/**
 * Returns the separate addresses in the order for a caller that has failed at the name. The first
 * address comes last, because a connection to the name has probably used it.
 */
export function alternativeAddresses(found: readonly FoundAddress[]): readonly FoundAddress[] {
  const addresses = separateAddresses(found);
  return [...addresses.slice(1), ...addresses.slice(0, 1)];
}
