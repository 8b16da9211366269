/**
 * Transfers leadership, from any node: the leader does it, other nodes ask the leader. A transfer
 * ends when this node knows another leader.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Channel } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';
import type { MemberPart } from '../types/member-part.ts';
import { decodeTransfer, decodeTransferResult, encodeTransfer, encodeTransferResult } from './forwarding.ts';
import type { HostMonitor } from './hosts/host-monitor.ts';
import type { Replica } from './replica.ts';
import type { VoterView } from './voter-view.ts';

/** Interval of checks for a new leader: too short to notice, too long to cost anything. */
const LOOK_EVERY_MS = 5;

export interface TransferOptions {
  readonly env: Environment;
  readonly replica: Replica;
  readonly bootEpoch: number;
  readonly voters: Pick<VoterView, 'trustLevelOf' | 'successor'>;
  readonly hosts: Pick<HostMonitor, 'chosen'>;
  send(to: NodeId, channel: Channel, parts: readonly Uint8Array[]): boolean;
}

export class Transfer implements MemberPart {
  readonly #options: TransferOptions;
  readonly #asked = new Map<number, { to: NodeId; answer: (error: KvorumError | null) => void }>();
  #nextRequest = 1;

  constructor(options: TransferOptions) {
    this.#options = options;
  }

  /**
   * Transfers leadership for an operator: to a member, by its id or name. Rejects ERR_NOT_FOUND for
   * any other. Only a named member is the operator's choice, and keeps the lead for that reason.
   */
  async transferTo(to: string | undefined, timeoutMs: number): Promise<{ leader: string | null }> {
    const { members } = this.#options.replica.machine;
    const member = members.find(({ id, name }) => id === to || name === to);
    if (to !== undefined && member === undefined) {
      throw new KvorumError('ERR_NOT_FOUND', `there is no member ${JSON.stringify(to)}`);
    }
    const leader = await this.transfer(member?.id ?? null, timeoutMs);
    if (member !== undefined) this.#options.hosts.chosen(leader, this.#options.replica.core.status().term);
    return { leader: members.find(({ id }) => id === leader)?.name ?? null };
  }

  /**
   * Resolves with the new leader once this node knows it. Rejects with ERR_NO_LEADER if there is no
   * leader, ERR_INVALID_ARGUMENT if `to` cannot lead, and ERR_TIMEOUT (outcome unknown) after
   * `timeoutMs`.
   */
  async transfer(to: NodeId | null, timeoutMs: number): Promise<NodeId> {
    const { replica, env } = this.#options;
    const deadline = env.now() + timeoutMs;
    const { leader } = replica.softState;
    if (leader === null) throw new KvorumError('ERR_NO_LEADER', 'there is no leader to hand over');
    if (leader === to) return leader;
    if (replica.softState.role === 'leader') this.#begin(to);
    else await this.#ask(leader, to, timeoutMs);
    return this.#until(deadline, leader, to);
  }

  #begin(to: NodeId | null): void {
    const { replica, voters } = this.#options;
    const successor = to ?? voters.successor();
    if (to !== null && voters.trustLevelOf(to) === 'withdrawn') {
      throw new KvorumError('ERR_UNAVAILABLE', `member ${to} cannot lead before its state is repaired; retry later`);
    }
    if (replica.transferLeadership(successor)) return;
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      to === null ? 'there is no other voter that could lead' : `member ${to} is no voter that could lead`,
    );
  }

  #ask(leader: NodeId, to: NodeId | null, timeoutMs: number): Promise<void> {
    const { env, bootEpoch } = this.#options;
    return new Promise((resolve, reject) => {
      const request = this.#nextRequest++;
      const cancel = env.after(timeoutMs, () => finish(timedOut()));
      const finish = (error: KvorumError | null): void => {
        if (!this.#asked.delete(request)) return;
        cancel();
        if (error === null) resolve();
        else reject(error);
      };
      this.#asked.set(request, { to: leader, answer: finish });
      const frame = encodeTransfer({ bootEpoch, request, to });
      if (!this.#options.send(leader, 'client', frame)) {
        finish(new KvorumError('ERR_NO_LEADER', 'the leader cannot be reached'));
      }
    });
  }

  #until(deadline: number, before: NodeId, to: NodeId | null): Promise<NodeId> {
    const { env, replica } = this.#options;
    return new Promise((resolve, reject) => {
      const stop = env.every(LOOK_EVERY_MS, () => {
        const { leader } = replica.softState;
        if (leader !== null && (to === null ? leader !== before : leader === to)) {
          stop();
          resolve(leader);
        } else if (env.now() >= deadline) {
          stop();
          reject(timedOut());
        }
      });
    });
  }

  /** Another node asks this one to transfer its leadership. Throws for a malformed frame. */
  requestFrame(from: NodeId, bytes: Uint8Array): void {
    const { replica } = this.#options;
    const { bootEpoch, request, to } = decodeTransfer(bytes);
    let error: KvorumError | null = null;
    try {
      if (replica.softState.role !== 'leader') throw new KvorumError('ERR_NO_LEADER', 'the node asked does not lead');
      this.#begin(to);
    } catch (caught) {
      if (!KvorumError.is(caught)) throw caught;
      error = caught;
    }
    this.#options.send(from, 'client', encodeTransferResult({ bootEpoch, request, error }));
  }

  /** The leader answers a request of this node. Throws for a malformed frame. */
  resultFrame(from: NodeId, bytes: Uint8Array): void {
    const { bootEpoch, request, error } = decodeTransferResult(bytes);
    if (bootEpoch !== this.#options.bootEpoch) return;
    const asked = this.#asked.get(request);
    if (asked?.to === from) asked.answer(error);
  }

  /** The link to `peer` closed, so no answer will come. */
  peerDown(peer: NodeId): void {
    for (const { to, answer } of Array.from(this.#asked.values())) if (to === peer) answer(timedOut());
  }
}

function timedOut(): KvorumError {
  return new KvorumError('ERR_TIMEOUT', 'leadership was not handed over in time; it may still be', {
    outcome: 'unknown',
  });
}
