/** Collects the state of a member for the briefing of an agent. */
import { KvorumError } from '../errors.ts';
import { awaitingPolicy, lacksPolicy } from './api/access/initial-policy.ts';
import type { JoinedNode } from './joined-node.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import type { BriefingSource } from './remote/briefing.ts';

/** Throws if the cluster may have a policy that the state of this member lacks. */
export function briefingSourceOf({ replica }: JoinedNode, { clock, options }: PeerRuntime): BriefingSource {
  const { machine, softState, term, trust } = replica;
  if (!trust.isUsable || replica.loading || machine.appliedIndex === 0) {
    throw new KvorumError('ERR_OVERLOADED', 'this member has no state yet; retry soon');
  }
  const policy = machine.access?.record.policy ?? null;
  const isCatchingUp = softState.leader !== null && !replica.caughtUp;
  if ((policy === null && isCatchingUp) || (options.initialPolicy !== null && lacksPolicy(machine.access)))
    throw awaitingPolicy();
  const { revision, accessRevision: policyRevision } = machine;
  return { clockMs: clock.now(), leader: softState.leader, term, revision, policyRevision, policy };
}
