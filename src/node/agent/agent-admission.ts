/**
 * Admission of peers by an agent: members and agents of its own cluster. An agent admits no joining
 * node, and serves no callers.
 */
import type { Hello, PeerCredential, AdmissionResult } from '../../transport/types.ts';
import { refusal } from '../membership/admission-rules.ts';
import type { JoinClient } from '../membership/join-client.ts';
import { isClient } from '../peers/hello-fields.ts';

export interface AgentMembership {
  /** Null until the agent has joined. */
  readonly clusterId: string | null;
  /** Set on an agent that joins, or has joined in this process. */
  readonly joining: Pick<JoinClient, 'judge'> | null;
}

export function judgePeer(
  { clusterId, joining }: AgentMembership,
  hello: Hello,
  credential: PeerCredential,
): AdmissionResult {
  if (isClient(hello)) return refusal('ERR_FORBIDDEN', 'an agent serves no callers: call a member');
  if (clusterId === null) return joining?.judge(hello) ?? { ok: true };
  // The joining node's token may be valid. It goes on to ask the other nodes.
  if (hello.clusterId === null) return refusal('ERR_UNAVAILABLE', 'an agent lets nobody in: ask a member');
  // Otherwise the peer would be treated as a member, and get information for members only.
  if (credential.type === 'token') {
    return refusal('ERR_BAD_TOKEN', 'an agent lets nobody in who has a join token only');
  }
  if (hello.clusterId === clusterId) return { ok: true };
  const { name, clusterId: theirs } = hello;
  return refusal('ERR_WRONG_CLUSTER', `${name} belongs to cluster ${theirs}, this is cluster ${clusterId}`);
}
