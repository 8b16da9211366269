/** Describes an invocation of a `ClientTransport` for code that observes all its methods alike. */
import { argumentsByName, regularSpec, type Group, type RegularMethod } from '../../api/regular-calls.ts';
import { regularCallName, type CallName } from '../../client/transport/forwarding-transport.ts';

type RegularName = {
  [G in Group]: G extends `${infer Singular}s` ? `${Singular}${Capitalize<RegularMethod<G>>}` : never;
}[Group];

/** Name of a method, or of a regular call: `put`, `lockAcquire`. */
export type RequestName = Exclude<CallName, 'call'> | Exclude<RegularName, 'lockBreakHolder'>;

export interface TransportRequest {
  readonly method: RequestName;
  /** Argument before the attempt, or the arguments of the regular call by name. */
  readonly request: unknown;
}

export function transportRequestOf(member: string, args: readonly unknown[]): TransportRequest {
  if (member !== 'call') return { method: member as RequestName, request: args.length > 1 ? args[0] : undefined };
  const [group, method, given] = args as [Group, RegularMethod<Group>, readonly unknown[]];
  const request = argumentsByName(regularSpec(group, method), given);
  return { method: regularCallName(group, method) as RequestName, request };
}
