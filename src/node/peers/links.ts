/**
 * Pool of links to peers. Some addresses are **kept**: they are dialled until each caller of `keep`
 * has released them. All other peers are linked **on demand**: frames for a peer without a link
 * wait for a short time, within limits, while its addresses are dialled.
 *
 * A link on demand is not dialled again after a loss. It is closed when it has been idle for a
 * while, and when there are too many links, the least recently used first. An open link costs both
 * sides keep-alives and memory; a missing one costs a dial.
 */
import type { NodeId } from '../../raft/types.ts';
import { isAddress } from '../../transport/address.ts';
import type { DialFailure } from '../../transport/dial-failure.ts';
import type { Channel, Peer, Transport } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';

export interface LinkPoolOptions {
  readonly env: Pick<Environment, 'now' | 'after'>;
  readonly transport: Pick<Transport, 'connect' | 'disconnect' | 'hangUp' | 'peer' | 'send' | 'queuedBytes'>;
  /** Peers with kept links. These links are never closed for being idle. */
  readonly isKept: (id: NodeId) => boolean;
  /**
   * Peers that may wait for an answer on a silent link. These links are not closed for being idle.
   * Default: none.
   */
  readonly mayWait?: (id: NodeId) => boolean;
  /**
   * Called when a peer answers at none of the known addresses: it may have moved (see `redirect`).
   * Not called if only DHT messages waited for the peer. A lying DHT node can invent contacts, and
   * looking up an invented one in the DHT would never end.
   */
  readonly unreached?: (id: NodeId, tried: readonly string[]) => void;
  /** Most links on demand. Default 512. */
  readonly maxLinks?: number;
}

/** Frames for an unlinked peer are dropped after this time. */
const WAIT_MS = 2000;
/** Pause before a peer that was not reached is dialled again. */
const RETRY_MS = 1000;
/**
 * Most dials at the same time, by the channel of the waiting frame. Gossip can go to another
 * member, or later. A probe that is not sent makes its target a suspect, and the DHT drops contacts
 * that are not dialled. A process with too little CPU for its dials must not make more of them.
 */
const MAX_DIALS: Readonly<Partial<Record<Channel, number>>> = { gossip: 8, ping: 16 };
const MAX_DIALS_IN_ALL = 64;
const MAX_WAITING_BYTES = 64 * 1024;
/** Addresses dialled for one peer: it may have several, of which one works. */
const MAX_ADDRESSES = 3;
/**
 * A link on demand is closed after this many checks in a row without a frame between them. Counting
 * checks instead of time keeps the links of a process that was suspended and has unread frames.
 * Gossip speaks with each of its twenty peers about every ten seconds, so their links stay open.
 */
const IDLE_LOOKS = 2;
const LOOK_EVERY_MS = 30_000;
/** A link that closes within this time after a frame has broken: no peer closes it as idle. */
const IN_USE_MS = (IDLE_LOOKS - 0.5) * LOOK_EVERY_MS;
/** Time for which a refused dial says that no process is there: longer than the slowest probe. */
const REFUSING_MS = 10_000;
const MAX_FAILURES = 1024;
/** Failed addresses that are remembered for one peer. */
const MAX_TRIED = 8;
const DEFAULT_MAX_LINKS = 512;
/** Peers whose newer addresses are remembered. */
const MAX_REDIRECTS = 256;

interface Dial {
  readonly addresses: readonly string[];
  readonly waiting: { readonly channel: Channel; readonly parts: readonly Uint8Array[] }[];
  waitingBytes: number;
  /** Addresses at which no process listens. */
  readonly refused: Set<string>;
  readonly cancel: () => void;
}

export class LinkPool {
  readonly #options: LinkPoolOptions;
  readonly #maxLinks: number;
  /** Number of callers that keep each address. */
  readonly #wanted = new Map<string, number>();
  readonly #dials = new Map<NodeId, Dial>();
  /**
   * Links that this node dialled on demand, each with the check before its last use; the least
   * recently used first.
   */
  readonly #used = new Map<NodeId, number>();
  #looks = 0;
  #cancelLook: (() => void) | null = null;
  /** Peers that were not reached: when, and at which addresses. */
  readonly #failures = new Map<
    NodeId,
    { readonly atMs: number; readonly tried: readonly string[]; readonly isRefused: boolean }
  >();
  /** Linked peers → time of their last frame, or of the start of the link. */
  readonly #receivedMs = new Map<NodeId, number>();
  #broke: (id: NodeId) => void = () => undefined;
  /** New addresses of peers that have moved, the oldest first. */
  readonly #redirects = new Map<NodeId, readonly string[]>();
  #closed = false;

  constructor(options: LinkPoolOptions) {
    this.#options = options;
    this.#maxLinks = options.maxLinks ?? DEFAULT_MAX_LINKS;
  }

  /** Number of open links on demand. */
  get size(): number {
    return this.#used.size;
  }

  /** Dials the address until `release`, which each caller owes. */
  keep(address: string): void {
    // A malformed address from another node must not harm this one.
    if (this.#closed || !isAddress(address)) return;
    const count = this.#wanted.get(address) ?? 0;
    this.#wanted.set(address, count + 1);
    if (count === 0) this.#options.transport.connect(address);
  }

  release(address: string): void {
    const count = this.#wanted.get(address);
    if (count === undefined) return;
    if (count > 1) {
      this.#wanted.set(address, count - 1);
      return;
    }
    this.#wanted.delete(address);
    this.#options.transport.disconnect(address);
  }

  /**
   * Returns false if the frame was dropped, because a queue is full or no address of the peer is
   * known.
   */
  send(to: NodeId, channel: Channel, parts: readonly Uint8Array[], addresses: () => readonly string[]): boolean {
    const { transport } = this.#options;
    if (this.#closed) return false;
    if (transport.peer(to) !== undefined) {
      this.#use(to);
      return transport.send(to, channel, parts);
    }
    const dial = this.#dials.get(to) ?? this.#dial(to, channel, addresses);
    if (dial === null) return false;
    let bytes = 0;
    for (const part of parts) bytes += part.byteLength;
    if (dial.waitingBytes + bytes > MAX_WAITING_BYTES) return false;
    dial.waitingBytes += bytes;
    dial.waiting.push({ channel, parts });
    return true;
  }

  /**
   * Another node knows a new address of this peer. It is dialled at once, and first from now on,
   * until it fails. Returns false if the peer is linked or being dialled.
   */
  redirect(to: NodeId, addresses: readonly string[]): boolean {
    if (this.#closed || this.#options.transport.peer(to) !== undefined || this.#dials.has(to)) return false;
    this.#redirects.delete(to);
    this.#redirects.set(to, addresses);
    if (this.#redirects.size > MAX_REDIRECTS) {
      const [oldest] = this.#redirects.keys();
      if (oldest !== undefined) this.#redirects.delete(oldest);
    }
    this.#failures.delete(to);
    return this.#dial(to, null, () => []) !== null;
  }

  queuedBytes(to: NodeId, channel: Channel): number {
    return this.#options.transport.queuedBytes(to, channel);
  }

  /** A peer is linked: its waiting frames are sent. `dialled`: by this node. */
  up({ id, dialled }: Pick<Peer, 'id' | 'dialled'>): void {
    this.#failures.delete(id);
    const dial = this.#end(id);
    if (this.#closed) return;
    this.#receivedMs.set(id, this.#options.env.now());
    // This includes links for which no frame waits any more, and peers found while another was
    // looked for.
    if (dialled || dial !== undefined) {
      this.#used.set(id, 0);
      this.#use(id);
    }
    if (dial === undefined) return;
    for (const { channel, parts } of dial.waiting) this.#options.transport.send(id, channel, parts);
  }

  /** A frame has arrived from this peer. */
  frameReceived(id: NodeId): void {
    if (this.#receivedMs.has(id)) this.#receivedMs.set(id, this.#options.env.now());
    if (this.#used.has(id)) this.#use(id);
  }

  down(id: NodeId): void {
    const receivedMs = this.#receivedMs.get(id) ?? -Infinity;
    this.#used.delete(id);
    this.#receivedMs.delete(id);
    if (this.#options.env.now() - receivedMs < IN_USE_MS) this.#broke(id);
  }

  /** Sets the listener for links that close while they are in use. */
  onBroken(listener: (id: NodeId) => void): void {
    this.#broke = listener;
  }

  /** Takes the result of a dial. A dial on demand ends once all its addresses have refused. */
  dialled(address: string, failure: DialFailure | null): void {
    if (failure !== 'port-closed') return;
    for (const [id, { addresses, refused }] of Array.from(this.#dials)) {
      if (addresses.includes(address) && refused.add(address).size === addresses.length) this.#unreached(id, true);
    }
  }

  /** Returns true if the host of this peer has just refused a dial: no process listens there. */
  isRefusing(id: NodeId): boolean {
    const failed = this.#failures.get(id);
    return failed?.isRefused === true && this.#options.env.now() - failed.atMs < REFUSING_MS;
  }

  /** The peer needs no link any more. An open link stays until it is idle. */
  drop(id: NodeId): void {
    this.#end(id);
  }

  isLinked(id: NodeId): boolean {
    return this.#options.transport.peer(id) !== undefined;
  }

  close(): void {
    this.#closed = true;
    this.#cancelLook?.();
    this.#used.clear();
    for (const id of Array.from(this.#dials.keys())) this.#end(id);
    for (const address of this.#wanted.keys()) this.#options.transport.disconnect(address);
    this.#wanted.clear();
  }

  #dial(to: NodeId, channel: Channel | null, addressesOf: () => readonly string[]): Dial | null {
    const { env } = this.#options;
    const most = (channel !== null && MAX_DIALS[channel]) || MAX_DIALS_IN_ALL;
    if (this.#dials.size >= most) return null;
    const failed = this.#failures.get(to);
    const known = [...new Set([...(this.#redirects.get(to) ?? []), ...addressesOf()])].filter(isAddress);
    // Addresses that have failed are tried last, and after a pause.
    const fresh = failed === undefined ? known : known.filter((address) => !failed.tried.includes(address));
    const isSoon = failed !== undefined && env.now() - failed.atMs < RETRY_MS;
    const again = isSoon ? [] : known.filter((address) => !fresh.includes(address));
    const addresses = [...fresh, ...again].slice(0, MAX_ADDRESSES);
    if (addresses.length === 0) return null;
    const cancel = env.after(WAIT_MS, () => this.#unreached(to, false));
    const dial: Dial = { addresses, waiting: [], waitingBytes: 0, refused: new Set(), cancel };
    this.#dials.set(to, dial);
    for (const address of addresses) this.keep(address);
    return dial;
  }

  #unreached(id: NodeId, isRefused: boolean): void {
    const { addresses: tried = [], waiting = [] } = this.#end(id) ?? {};
    this.#redirects.delete(id);
    const before = this.#failures.get(id)?.tried ?? [];
    this.#failures.delete(id);
    const all = [...before.filter((address) => !tried.includes(address)), ...tried].slice(-MAX_TRIED);
    this.#failures.set(id, { atMs: this.#options.env.now(), tried: all, isRefused });
    if (this.#failures.size > MAX_FAILURES) {
      const [oldest] = this.#failures.keys();
      if (oldest !== undefined) this.#failures.delete(oldest);
    }
    if (waiting.some(({ channel }) => channel !== 'dht')) this.#options.unreached?.(id, tried);
  }

  #end(id: NodeId): Dial | undefined {
    const dial = this.#dials.get(id);
    if (dial === undefined) return undefined;
    this.#dials.delete(id);
    dial.cancel();
    // The link stays open, and is not dialled again after a loss.
    for (const address of dial.addresses) this.release(address);
    return dial;
  }

  /**
   * Notes the use of a link that this node dialled. Links dialled by a peer belong to the peer,
   * which may still need them.
   */
  #use(id: NodeId): void {
    if (!this.#used.delete(id) || this.#options.isKept(id)) return;
    this.#used.set(id, this.#looks);
    if (this.#used.size > this.#maxLinks) this.#giveUpOldest();
    this.#lookLater();
  }

  #lookLater(): void {
    if (this.#cancelLook !== null || this.#used.size === 0) return;
    this.#cancelLook = this.#options.env.after(LOOK_EVERY_MS, () => {
      this.#cancelLook = null;
      this.#looks++;
      for (const [id, lastLook] of this.#used) {
        if (this.#looks - lastLook <= IDLE_LOOKS) break;
        if (this.#options.mayWait?.(id) !== true) this.#giveUp(id);
      }
      this.#lookLater();
    });
  }

  #giveUpOldest(): void {
    const [oldest] = this.#used.keys();
    if (oldest !== undefined) this.#giveUp(oldest);
  }

  #giveUp(id: NodeId): void {
    this.#used.delete(id);
    if (this.#options.isKept(id)) return;
    this.#receivedMs.delete(id);
    this.#options.transport.hangUp(id);
  }
}
