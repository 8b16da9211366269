/** Reads from a node's disk what it is in its cluster, before its replica is open. */
import { parseMembers } from '../../machine/members.ts';
import type { MemberRecord } from '../../machine/types.ts';
import type { Store } from '../../storage/types.ts';
import type { Identity } from './identity.ts';

/** Returns the node's record in the last configuration that lists it, or undefined. */
export function ownRecord(store: Store, { id }: Identity): (MemberRecord & { readonly isVoter: boolean }) | undefined {
  for (const { configuration } of store.log.configurations.toReversed()) {
    const record = parseMembers(configuration.context).members.find((member) => member.id === id);
    if (record !== undefined) return { ...record, isVoter: configuration.voters.includes(id) };
  }
  return undefined;
}

/** Derives a name from the key. A member from before the option `voters` keeps its name. */
export function ownName(store: Store, identity: Identity): string {
  return ownRecord(store, identity)?.name ?? `n-${BigInt(identity.id).toString(36).padStart(8, '0').slice(-8)}`;
}
