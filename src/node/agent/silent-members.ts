/**
 * SilentMembers decides when an agent gives up a member whose link is still open. A frozen member
 * must be given up, so that its watches continue elsewhere. But the news of a death may be old, or
 * come from a node that was cut off itself, and hearsay never closes a link that answers.
 *
 * So the agent pings each linked member that gossip doubts. A member is given up when it is dead
 * and a ping has had no answer. A suspicion lasts longer than a ping, so this adds no delay.
 */
import type { NodeId } from '../../raft/types.ts';
import type { GossipDriver } from '../gossip/driver.ts';
import type { Environment } from '../platform/env.ts';

export interface SilentMembersOptions {
  readonly env: Pick<Environment, 'now' | 'after'>;
  readonly gossip: Pick<GossipDriver, 'member' | 'ping'>;
  /** Time that a member has to answer a ping. */
  readonly timeoutMs: number;
  readonly isLinked: (id: NodeId) => boolean;
  readonly giveUp: (id: NodeId) => void;
}

interface Doubt {
  /** `silent`: nothing has arrived for a whole timeout after a ping, nor since. */
  state: 'asked' | 'answered' | 'silent';
  readonly cancel: () => void;
}

export class SilentMembers {
  readonly #options: SilentMembersOptions;
  readonly #doubts = new Map<NodeId, Doubt>();

  constructor(options: SilentMembersOptions) {
    this.#options = options;
  }

  /** The state of a peer in gossip, or its link, has changed. */
  changed(id: NodeId): void {
    const { gossip, isLinked, giveUp } = this.#options;
    const state = isLinked(id) ? gossip.member(id)?.state : undefined;
    const doubt = this.#doubts.get(id);
    if (state !== 'suspect' && state !== 'dead') this.#end(id);
    else if (doubt === undefined) this.#ask(id, 'asked');
    else if (state === 'dead' && doubt.state === 'silent') {
      this.#end(id);
      giveUp(id);
    }
  }

  /** Bytes of this peer have arrived. */
  received(id: NodeId): void {
    const doubt = this.#doubts.get(id);
    if (doubt !== undefined) doubt.state = 'answered';
  }

  close(): void {
    for (const id of this.#doubts.keys()) this.#end(id);
  }

  #ask(id: NodeId, state: Doubt['state']): void {
    const { env, gossip, timeoutMs } = this.#options;
    const askedMs = env.now();
    const cancel = env.after(timeoutMs, () => {
      // If this process stood still, the answer may be waiting in its socket.
      const isLate = env.now() - askedMs > 1.25 * timeoutMs;
      const last = this.#doubts.get(id)!.state;
      this.#ask(id, last === 'answered' || (isLate && last === 'asked') ? 'asked' : 'silent');
      this.changed(id);
    });
    this.#doubts.set(id, { state, cancel });
    gossip.ping(id);
  }

  #end(id: NodeId): void {
    this.#doubts.get(id)?.cancel();
    this.#doubts.delete(id);
  }
}
