/**
 * Keeps connections to the members of the configuration in force. Every member is dialled at its
 * address. A new member is dialled as soon as its entry is in the log, because it would never
 * receive the entry without a connection.
 *
 * The addresses in the options are dialled too, for as long as no member is known there. Members
 * that have all moved find each other at them. And a node that starts there without data, or with
 * an old disk, learns that this cluster exists.
 *
 * A removed member is told of its removal once that is committed and it has had time to learn it
 * from the log.
 */
import type { MemberMap } from '../../machine/members.ts';
import type { MemberRecord, RemovedMember } from '../../machine/types.ts';
import type { NodeId } from '../../raft/types.ts';
import type { DialFailure } from '../../transport/dial-failure.ts';
import { contactsOf } from './join-frames.ts';
import { NameFollower } from '../peers/name-follower.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { loadContacts, stageContacts } from '../records/join-records.ts';
import { wasRemoved } from './change-plan.ts';

export interface MemberConnectionsOptions extends Pick<
  NodeContext,
  'env' | 'store' | 'transport' | 'links' | 'staged'
> {
  readonly ownId: NodeId;
  /** Addresses of the first members, used when nothing newer is known. */
  readonly first: readonly string[];
  /** Addresses in the options, where members that have moved may be found. */
  readonly given: readonly string[];
  /** The part of `given` that is from the option `join`. */
  readonly join: readonly string[];
  readonly electionTimeoutMs: number;
}

/**
 * Minimum time until a removed member is disconnected. It normally learns of its removal from the
 * log, within two election time-outs (ADR 0009). A member that lags or was disconnected learns it
 * from the refusal instead.
 */
const MIN_DISCONNECT_DELAY_MS = 3000;

export class MemberConnections {
  readonly #options: MemberConnectionsOptions;
  readonly #dialled = new Set<string>();
  /** Members of the configuration in force. */
  #members: ReadonlyMap<NodeId, MemberRecord> = new Map();
  #removed: readonly RemovedMember[] = [];
  readonly #disconnecting = new Map<NodeId, () => void>();
  #contacts: readonly string[];
  /** Addresses in the options at which no member is known, and the follower of their names. */
  #vacant: readonly string[] = [];
  #names: NameFollower | null = null;
  /** Addresses at which this node has found itself. */
  readonly #own = new Set<string>();
  #closed = false;

  constructor(options: MemberConnectionsOptions) {
    this.#options = options;
    this.#contacts = loadContacts(options.store);
  }

  /** Addresses that are dialled. */
  get addresses(): readonly string[] {
    return [...this.#dialled];
  }

  /** False while the first lookup of a name may still bring further addresses. */
  get isResolved(): boolean {
    return this.#names?.isComplete ?? true;
  }

  /** True if `join` leads to this address, and no member is known there. */
  isOfJoin(address: string): boolean {
    return this.#options.join.some((given) => this.#names?.addressesOf(given).includes(address) === true);
  }

  /** `inForce`: members of the configuration in force; `committed`: members of the applied one. */
  update(inForce: MemberMap, committed: MemberMap): void {
    if (this.#closed) return;
    const { ownId, transport } = this.#options;
    const before = this.#members;
    this.#members = new Map(inForce.members.map((member) => [member.id, member]));
    this.#followVacant();
    this.#dialMembers();
    for (const { id, address } of before.values()) {
      if ((this.#members.get(id)?.address ?? address) === address || !this.#dialled.has(address)) continue;
      // The transport seldom dials the former address of a peer that is linked elsewhere.
      transport.disconnect(address);
      transport.connect(address);
    }
    if (committed.members.length > 0) this.#note(contactsOf(committed.members, ownId));
    this.#removed = committed.removed;
    for (const removed of this.#removed) this.#disconnectRemoved(removed);
  }

  /** `failure`: why a dial has reached no other node. */
  dialled(address: string, failure: DialFailure | null): void {
    if (this.#closed || failure !== 'self' || !this.#dialled.has(address)) return;
    this.#own.add(address);
    this.#dialMembers();
  }

  /** Called when a peer has connected. It may have been removed during its handshake. */
  peerUp(): void {
    if (this.#closed) return;
    for (const removed of this.#removed) this.#disconnectRemoved(removed);
  }

  /** True for members, whose connections are kept. */
  has(id: NodeId): boolean {
    return this.#members.has(id);
  }

  close(): void {
    this.#closed = true;
    this.#names?.stop();
    for (const cancel of this.#disconnecting.values()) cancel();
    this.#disconnecting.clear();
  }

  #followVacant(): void {
    const { env, given, ownId, transport } = this.#options;
    const taken = new Set(contactsOf([...this.#members.values()], ownId));
    const vacant = given.filter((address) => !taken.has(address));
    if (vacant.join() === this.#vacant.join()) return;
    this.#vacant = vacant;
    this.#names?.stop();
    this.#names = new NameFollower(vacant, {
      transport,
      after: (delayMs, task) => env.after(delayMs, task),
      changed: () => this.#dialMembers(),
    });
  }

  #dialMembers(): void {
    const { first, ownId } = this.#options;
    const members = [...this.#members.values()];
    // A node without a configuration dials the addresses that it received when it joined.
    const known = members.length === 0 ? [...this.#contacts, ...first] : contactsOf(members, ownId);
    const vacant = (this.#names?.addresses ?? []).filter((address) => !this.#own.has(address));
    this.#dial([...new Set([...known, ...vacant])]);
  }

  #dial(addresses: readonly string[]): void {
    const { links } = this.#options;
    for (const address of addresses) {
      if (this.#dialled.has(address)) continue;
      this.#dialled.add(address);
      links.keep(address);
    }
    for (const address of this.#dialled) {
      if (addresses.includes(address)) continue;
      this.#dialled.delete(address);
      links.release(address);
    }
  }

  #note(contacts: readonly string[]): void {
    if (contacts.length === 0 || contacts.join() === this.#contacts.join()) return;
    this.#contacts = contacts;
    stageContacts(this.#options.store, contacts);
    this.#options.staged();
  }

  #disconnectRemoved(removed: RemovedMember): void {
    const { id } = removed;
    const { electionTimeoutMs, env, transport, ownId } = this.#options;
    if (id === ownId || this.#disconnecting.has(id) || transport.peer(id) === undefined) return;
    const cancel = env.after(Math.max(MIN_DISCONNECT_DELAY_MS, 3 * electionTimeoutMs), () => {
      this.#disconnecting.delete(id);
      transport.drop(id, 'ERR_MEMBER_REMOVED', wasRemoved(removed).message);
    });
    this.#disconnecting.set(id, cancel);
  }
}
