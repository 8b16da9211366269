/**
 * LastHosts dials a member at the IP address of its last link while its DNS name leads elsewhere.
 *
 * A restarted pod has a new IP address, and a DNS cache returns the old one for 30 s. In a rolling
 * update, each member has had a link to the members that restarted before it. It stores their IP
 * addresses, and so reaches them at once after its own restart.
 *
 * The addresses are on disk only between an orderly stop and the next start. A copy of a running
 * member's volume therefore has none, and cannot find the original cluster from another namespace.
 *
 * The address may belong to any other node by now, so the dial ends unless the key is the member's.
 */
import { isIP } from 'node:net';
import { isLoopbackHost } from '../../base/hosts.ts';
import type { MemberRecord } from '../../machine/types.ts';
import type { NodeId } from '../../raft/types.ts';
import { formatAddress, isAddress, parseAddress } from '../../transport/address.ts';
import { DIAL_TIMEOUT_MS } from '../../transport/limits.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { loadLastHosts, stageLastHosts } from '../records/join-records.ts';

/** Head start of the names, so that a usual start makes one connection to each member. */
const FIRST_DIAL_MS = 250;
/** Interval of the later dials. The previous dial has ended by then. */
const DIAL_EVERY_MS = DIAL_TIMEOUT_MS + 1000;

export class LastHosts {
  readonly #options: Pick<NodeContext, 'env' | 'store' | 'transport' | 'staged'>;
  /** Member → IP address of its last link, with its peer port. */
  #addresses: ReadonlyMap<NodeId, string>;
  #cancelDial: (() => void) | null = null;
  #isClosed = false;

  constructor(options: Pick<NodeContext, 'env' | 'store' | 'transport' | 'staged'>) {
    this.#options = options;
    this.#addresses = loadLastHosts(options.store);
    if (this.#addresses.size > 0) this.#store(new Map());
    this.#dialAfter(FIRST_DIAL_MS);
  }

  /** Notes the addresses of the linked members, and forgets those of former members. */
  update(members: readonly Pick<MemberRecord, 'id'>[]): void {
    if (this.#isClosed || members.length === 0) return;
    const { transport } = this.#options;
    const addresses = new Map<NodeId, string>();
    for (const { id } of members) {
      const peer = transport.peer(id);
      const address = peer === undefined ? this.#addresses.get(id) : directAddress(peer.address, peer.host);
      if (address !== undefined) addresses.set(id, address);
    }
    this.#addresses = addresses;
    this.#dialAfter(DIAL_EVERY_MS);
  }

  /** Called when the node begins an orderly stop. */
  stop(): void {
    if (!this.#isClosed && this.#addresses.size > 0) this.#store(this.#addresses);
  }

  close(): void {
    this.#isClosed = true;
    this.#cancelDial?.();
  }

  #store(addresses: ReadonlyMap<NodeId, string>): void {
    stageLastHosts(this.#options.store, addresses);
    this.#options.staged();
  }

  #dialAfter(delayMs: number): void {
    if (this.#cancelDial !== null || this.#addresses.size === 0) return;
    const { env, transport } = this.#options;
    this.#cancelDial = env.after(delayMs, () => {
      this.#cancelDial = null;
      for (const [id, address] of this.#addresses) transport.dialPeer?.(id, address);
      this.#dialAfter(DIAL_EVERY_MS);
    });
  }
}

/** Replaces the DNS name in `advertised` by `host`. Undefined if that gives no further address. */
function directAddress(advertised: string, host: string): string | undefined {
  // A link from loopback comes from this machine, or from a proxy on it.
  if (!isAddress(advertised) || isLoopbackHost(host)) return undefined;
  const { host: name, port } = parseAddress(advertised);
  const address = formatAddress(host, port);
  return isIP(name) === 0 && name !== host && isAddress(address) ? address : undefined;
}
