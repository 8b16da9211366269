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

/** Requests that change the cluster. Renewals do not, since they are repeated for ever. */
const IS_WRITE: Readonly<Record<RequestName, boolean>> = {
  put: true,
  delete: true,
  deleteRange: true,
  txn: true,
  compact: true,
  leaseGrant: true,
  leaseRevoke: true,
  lockAcquire: true,
  lockRelease: true,
  lockBreak: true,
  barrierEnter: true,
  counterAdd: true,
  counterDelete: true,
  electionCampaign: true,
  electionProclaim: true,
  electionResign: true,
  shardsCreate: true,
  shardsConfigure: true,
  shardsDelete: true,
  shardsJoin: true,
  shardsLeave: true,
  shardsMove: true,
  get: false,
  list: false,
  watch: false,
  cluster: false,
  members: false,
  membersWatch: false,
  upgrade: false,
  leaseGet: false,
  leaseList: false,
  leaseRenew: false,
  lockGet: false,
  lockList: false,
  lockRenew: false,
  electionGet: false,
  electionObserve: false,
  barrierGet: false,
  counterGet: false,
  shardsList: false,
  shardsGet: false,
  shardsWatch: false,
  shardsSync: false,
};

export function isWrite(method: string): boolean {
  return IS_WRITE[method as RequestName];
}
