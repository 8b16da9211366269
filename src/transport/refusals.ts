/**
 * ConnectionRefusals counts refusals by code, and reports each (address, code, message, cluster of
 * the peer) once until it changes.
 */
import type { NodeId } from '../raft/types.ts';
import { MAX_REFUSALS_REMEMBERED } from './limits.ts';
import type { PeerEvent } from './types.ts';

export type ConnectionRefusal = Omit<Extract<PeerEvent, { type: 'refused' }>, 'type'>;

export class ConnectionRefusals {
  readonly #report: (event: PeerEvent) => void;
  readonly #counts = new Map<string, number>();
  readonly #last = new Map<string, { readonly reason: string; id: NodeId | null }>();

  constructor(report: (event: PeerEvent) => void) {
    this.#report = report;
  }

  /**
   * Counts a refusal and reports it if it is new. `direction`: `out` if this node dialled. Refusals
   * of the two directions are remembered separately. Another peer with the same reason is not
   * reported, because a load balancer would then cause a warning at each dial.
   */
  add(direction: 'in' | 'out', refusal: ConnectionRefusal, id: NodeId | null = null): void {
    const { address, code, message, hello } = refusal;
    this.count(code);
    const key = `${direction} ${address}`;
    const reason = `${code} ${hello?.clusterId ?? ''} ${message}`;
    const last = this.#last.get(key);
    if (last?.reason === reason) return void (last.id = id);
    this.#last.delete(key);
    this.#last.set(key, { reason, id });
    if (this.#last.size > MAX_REFUSALS_REMEMBERED) {
      const oldest = this.#last.keys().next().value;
      if (oldest !== undefined) this.#last.delete(oldest);
    }
    this.#report({ type: 'refused', ...refusal });
  }

  refuserAt(address: string): NodeId | null {
    return this.#last.get(`out ${address}`)?.id ?? null;
  }

  count(code: string): void {
    // Peers choose the codes that they send, so the number of counted codes is limited.
    const counted = this.#counts.has(code) || this.#counts.size < 100 ? code : 'ERR_UNKNOWN';
    this.#counts.set(counted, (this.#counts.get(counted) ?? 0) + 1);
  }

  /** Forgets the refusal of an address that was admitted, so that a later one is reported again. */
  clear(direction: 'in' | 'out', address: string): void {
    this.#last.delete(`${direction} ${address}`);
  }

  counts(): Record<string, number> {
    return Object.fromEntries(this.#counts);
  }
}
