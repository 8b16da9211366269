/**
 * ForgottenMembers tells a node of its removal after the cluster has forgotten that removal.
 *
 * A peer of this cluster that the configuration does not list is either new or long removed. A node
 * names its cluster only after its addition was committed. So if it is still missing after a
 * linearizable read that began after its handshake, it was removed.
 *
 * With the option `voters`, the leader's own removals are never listed. Such a node gets the code
 * of an old disk, at which it joins again (readmission.ts).
 */
import type { KvorumError } from '../../errors.ts';
import type { MemberMap } from '../../machine/members.ts';
import type { Peer } from '../../transport/types.ts';
import type { NodeContext } from '../peers/node-context.ts';
import type { Replica } from '../replica/replica.ts';
import { wasRemoved } from './change-plan.ts';
import { fieldsOf, isProvenMember, lastIndexOf } from '../peers/hello-fields.ts';

export interface ForgottenMembersOptions extends Pick<NodeContext, 'env' | 'transport'> {
  readonly replica: Replica;
  /** Members of the configuration in force. */
  readonly inForce: () => MemberMap;
}

const CONFIRM_TIMEOUT_MS = 2000;

export class ForgottenMembers {
  readonly #options: ForgottenMembersOptions;
  /** Linked peers that wait for the next read. */
  readonly #unlisted = new Set<Peer>();
  #isConfirming = false;

  constructor(options: ForgottenMembersOptions) {
    this.#options = options;
    for (const peer of options.transport.peers()) this.peerUp(peer);
  }

  peerUp(peer: Peer): void {
    if (isProvenMember(peer.hello, peer.credential) && this.#isUnlisted(peer)) this.#unlisted.add(peer);
  }

  tick(): void {
    const { env, replica } = this.#options;
    for (const peer of this.#unlisted) if (!this.#isUnlisted(peer)) this.#unlisted.delete(peer);
    if (this.#unlisted.size === 0 || this.#isConfirming || replica.softState.leader === null) return;
    const peers = [...this.#unlisted];
    this.#isConfirming = true;
    const done = (error: KvorumError | null): void =>
      env.soon(() => {
        this.#isConfirming = false;
        if (error === null) for (const peer of peers) if (this.#isUnlisted(peer)) this.#dismiss(peer);
      });
    replica.read({ deadline: env.now() + CONFIRM_TIMEOUT_MS, done });
  }

  #isUnlisted(peer: Peer): boolean {
    const { inForce, transport } = this.#options;
    const { members, removed } = inForce();
    return transport.peer(peer.id) === peer && [...members, ...removed].every(({ id }) => id !== peer.id);
  }

  #dismiss(peer: Peer): void {
    const { inForce, replica, transport } = this.#options;
    // This node may be one of several old disks that have elected a leader. These must not stop a
    // working member. A removed node that was frozen knows no leader at its next handshake.
    const isAhead = lastIndexOf(peer.hello) > replica.core.status().commit;
    if (isAhead || fieldsOf(peer.hello).hasLeader === true) transport.hangUp(peer.id);
    else if (inForce().wantedVoters !== undefined) transport.drop(peer.id, 'ERR_MEMBER_REPLACED', wasGivenUp(peer));
    else transport.drop(peer.id, 'ERR_MEMBER_REMOVED', wasRemoved(peer).message);
  }
}

function wasGivenUp({ name }: Peer): string {
  return (
    `${name} was away for so long that the cluster has removed it. With the option voters it joins again by ` +
    'itself; otherwise start it with an empty data directory and --join'
  );
}
