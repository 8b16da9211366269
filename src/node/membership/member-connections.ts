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
import { LastHosts } from './last-hosts.ts';
import { AddressTable } from '../peers/address-table.ts';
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
  readonly electionTimeoutMs: number;
}

/**
 * Minimum time until a removed member is disconnected. It normally learns of its removal from the
 * log, within two election time-outs (ADR 0009). A member that lags or was disconnected learns it
 * from the refusal instead.
 */
const MIN_DISCONNECT_DELAY_MS = 3000;

export class MemberConnections {
  readonly table: AddressTable;
  readonly #options: MemberConnectionsOptions;
  readonly #lastHosts: LastHosts;
  /** Members of the configuration in force. */
  #members: ReadonlyMap<NodeId, MemberRecord> = new Map();
  #removed: readonly RemovedMember[] = [];
  readonly #disconnecting = new Map<NodeId, () => void>();
  #contacts: readonly string[];
  /** Addresses at which this node has found itself. */
  readonly #own = new Set<string>();
  #closed = false;

  constructor(options: MemberConnectionsOptions) {
    const { env, links, transport } = (this.#options = options);
    this.table = new AddressTable({ env, links, transport: () => transport, skips: (at) => this.#own.has(at) });
    this.#contacts = loadContacts(options.store);
    this.#lastHosts = new LastHosts(options);
  }

  /** `inForce`: members of the configuration in force; `committed`: members of the applied one. */
  update(inForce: MemberMap, committed: MemberMap): void {
    if (this.#closed) return;
    const { ownId, transport } = this.#options;
    const before = this.#members;
    this.#members = new Map(inForce.members.map((member) => [member.id, member]));
    this.#dialMembers();
    this.#lastHosts.update(inForce.members);
    for (const { id, address } of before.values()) {
      const hasMoved = (this.#members.get(id)?.address ?? address) !== address;
      if (!hasMoved || !this.table.rows.some((row) => row.address === address)) continue;
      // The transport seldom dials the former address of a peer that is linked elsewhere.
      transport.disconnect(address);
      transport.connect(address);
    }
    if (committed.members.length > 0) this.#note(contactsOf(committed.members, ownId));
    this.#removed = committed.removed;
    for (const removed of this.#removed) this.#disconnectRemoved(removed);
  }

  /** `failure`: why a dial has reached no other node. */
  dialled(address: string, id: NodeId | null, failure: DialFailure | null): void {
    if (this.#closed || !this.table.dialled(address, id, failure) || failure !== 'self') return;
    this.#own.add(address);
    this.#dialMembers();
  }

  /** Called when a peer has connected. It may have been removed during its handshake. */
  peerUp(): void {
    if (this.#closed) return;
    this.#lastHosts.update([...this.#members.values()]);
    for (const removed of this.#removed) this.#disconnectRemoved(removed);
  }

  /** True for members, whose connections are kept. */
  has(id: NodeId): boolean {
    return this.#members.has(id);
  }

  /** Names of the members without a link, whose handshake fails for their secret. */
  get withOtherSecret(): readonly string[] {
    const { transport } = this.#options;
    const refusers = this.table.rows
      .filter(({ result, refusal }) => result === 'refused' && refusal?.code === 'ERR_WRONG_SECRET')
      .map(({ address }) => transport.refuserAt(address));
    return [...this.#members.values()]
      .filter(({ id }) => refusers.includes(id) && !transport.peer(id))
      .map(({ name }) => name);
  }

  stop(): void {
    this.#lastHosts.stop();
  }

  close(): void {
    this.#closed = true;
    this.table.stopLookups();
    this.#lastHosts.close();
    for (const cancel of this.#disconnecting.values()) cancel();
    this.#disconnecting.clear();
  }

  #dialMembers(): void {
    const { first, given, ownId } = this.#options;
    const taken = contactsOf([...this.#members.values()], ownId);
    const vacant = given.filter((address) => !taken.includes(address));
    // A node without a configuration dials the addresses that it received when it joined.
    this.table.dial(vacant, this.#members.size === 0 ? [...this.#contacts, ...first] : taken);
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
