/**
 * ClusterSearch keeps the first members from forming a new cluster while `join` may lead to one
 * that is formed already, such as a restored one. It covers the addresses in `join` that belong to
 * no first member: bootstrap connects to the first members anyway.
 */
import { isLoopbackHost } from '../../base/hosts.ts';
import { parseAddress } from '../../transport/address.ts';
import { describeDialFailure, type DialFailure } from '../../transport/dial-failure.ts';
import type { PeerEvent } from '../../transport/types.ts';
import { joinRoleOf } from './join-frames.ts';

/**
 * Limit on the wait for silent addresses, from the time at which all first members are connected.
 * It is longer than the restart of a member takes.
 */
const SEARCH_MS = 30_000;

export class ClusterSearch {
  #addresses: readonly string[] = [];
  /** False while a name in `join` may still bring further addresses. */
  #isComplete = true;
  readonly #firstMembers: ReadonlySet<string>;
  /**
   * Addresses whose node may still turn out to be a member of a cluster, each with the reason why
   * the last dial has reached no node.
   */
  readonly #silent = new Map<string, DialFailure | null>();
  readonly #isSole: boolean;
  /**
   * Addresses where a sole first member has met a member of a cluster. Silence there does not end
   * the search: this node may be cut off from the cluster.
   */
  readonly #members = new Set<string>();
  #waitedMs = 0;

  constructor(join: readonly string[], firstMembers: readonly string[]) {
    this.#firstMembers = new Set(firstMembers.map(withoutAlias));
    this.#isSole = firstMembers.length === 1;
    this.update(join, true);
  }

  get addresses(): readonly string[] {
    return this.#addresses;
  }

  /** Takes the addresses that `join` stands for now. One where a member was met stays. */
  update(join: readonly string[], isComplete: boolean): void {
    const before = this.#addresses;
    const others = join.filter((address) => !this.#firstMembers.has(withoutAlias(address)));
    this.#addresses = [...new Set([...others, ...this.#members])];
    this.#isComplete = isComplete;
    for (const address of before) if (!this.#addresses.includes(address)) this.#silent.delete(address);
    for (const address of this.#addresses) if (!before.includes(address)) this.#silent.set(address, null);
  }

  /** True once the first members may form a new cluster. */
  get isOver(): boolean {
    return this.#members.size === 0 && ((this.#isComplete && this.#silent.size === 0) || this.#waitedMs >= SEARCH_MS);
  }

  /** Addresses that the search waits for, with the reasons. Empty if there are none. */
  describeSilent(): string {
    if (!this.#isComplete && this.#silent.size === 0) return 'a name in join is not resolved yet';
    const silent = [...this.#silent].map(([address, failure]) =>
      failure === null ? address : `${address} (${describeDialFailure(failure)})`,
    );
    return [...silent, ...[...this.#members].filter((address) => !this.#silent.has(address))].join(', ');
  }

  /** Called at intervals of `ms`. `isReady`: the first members wait for nothing but this search. */
  tick(ms: number, isReady: boolean): void {
    this.#waitedMs = isReady ? this.#waitedMs + ms : 0;
  }

  /**
   * An attempt to reach the address has failed. A sole first member waits no longer: the nodes that
   * are to join it may be started once it is ready.
   */
  failed(address: string, failure: DialFailure | null): void {
    if (this.#isSole || failure === 'self') this.#silent.delete(address);
    else if (this.#silent.has(address)) this.#silent.set(address, failure);
  }

  /** A peer was admitted at this address: a first member that has another address, too. */
  admitted(address: string): void {
    this.#silent.delete(address);
  }

  /** Returns true if the peer that refused this node, or was refused, is in a cluster to join. */
  refused({ address, hello }: Extract<PeerEvent, { type: 'refused' }>): boolean {
    if (hello === null || !this.addresses.includes(address)) return false;
    if (hello.clusterId !== null) {
      if (this.#isSole) this.#members.add(address);
      return true;
    }
    // The peer waits for a cluster as well. Any other peer without a cluster is about to form its
    // own.
    if (joinRoleOf(hello) !== null) {
      this.#silent.delete(address);
      this.#members.delete(address);
    }
    return false;
  }
}

/** Makes the addresses of a port equal if they differ only in the name of the local machine. */
function withoutAlias(address: string): string {
  const { host, port } = parseAddress(address);
  return isLoopbackHost(host) ? `localhost:${port}` : address;
}
