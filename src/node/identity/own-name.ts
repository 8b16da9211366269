/** Name of a node that has the option `voters`, and was given no name. */
import { parseMembers } from '../../machine/members.ts';
import type { Store } from '../../storage/types.ts';
import type { Identity } from './identity.ts';

/** Derives the name from the key. A member from before the option keeps the name that it has. */
export function ownName(store: Store, { id }: Identity): string {
  const contexts = store.groups().map((group) => store.group(group).log.configurations.at(-1)?.configuration.context);
  const record = contexts.flatMap((context) => parseMembers(context).members).find((member) => member.id === id);
  return record?.name ?? `n-${BigInt(id).toString(36).padStart(8, '0').slice(-8)}`;
}
