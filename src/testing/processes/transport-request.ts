/** Describes an invocation of a `ClientTransport` for code that observes all its methods alike. */
import { CALLS, type Call } from '../../api/call-table.ts';
import { argumentsByName, regularSpec, type Group, type RegularMethod } from '../../api/regular-calls.ts';
import { regularCallName, type CallName } from '../../client/transport/forwarding-transport.ts';
import { OPTIONS } from '../../node/remote/arguments.ts';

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

/** Name of the request that makes a call. Only the requests of shards keep the plural. */
function requestNameOf({ group, method }: Call): string {
  if (group === null) return method;
  return regularCallName(group, method).replace(/^shard/u, 'shards');
}

/** The calls with an idempotency key. Renewals have none, since they are repeated for ever. */
const WRITES = new Set(CALLS.filter(({ spec }) => 'once' in OPTIONS[spec.options]).map(requestNameOf));

/** Whether a request changes the cluster. */
export function isWrite(method: string): boolean {
  return WRITES.has(method);
}
