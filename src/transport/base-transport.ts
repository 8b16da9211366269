/**
 * BaseTransport has what all transports share: admitted peers, the choice between duplicate
 * connections, events for the driver, and counters. Its subclasses move the bytes.
 *
 * **One active connection per peer.** Duplicates arise when both sides dial at once. They also
 * arise when one side has not noticed yet that the previous connection is dead. Both sides rank
 * duplicate connections the same way, whatever arrives first. The side with the smaller peer id
 * numbers the handshakes, and the highest number (the newest) wins.
 *
 * Exception: a connection authenticated by the secret always beats one authenticated by a join
 * token, which permits only a join request. A node that has received the secret before its token
 * handshake ends drops that connection.
 *
 * The side with the smaller peer id closes the duplicates a second later, when the other side has
 * made the same choice. A dialer that finds its peer connected meanwhile gives up its own dial.
 *
 * **A connection is active once, or never.** When the active connection ends, its duplicates are
 * closed as well, and none of them takes over. Frames are sent and accepted on the active
 * connection only. So the driver may keep state from one `up` event to the next `up` or `down`: it
 * never receives the answer to a request of another connection. Until both ends have chosen the
 * same connection, no frame passes.
 */
import { invariant, KvorumError } from '../errors.ts';
import type { NodeId } from '../raft/types.ts';
import { parseAddress } from './address.ts';
import { Handshake, type HandshakeOutcome } from './handshake/handshake.ts';
import { acceptedKeys, otherForms } from './handshake/proof.ts';
import { MAX_PEERS_REMEMBERED, resolveLimits, type PartialTransportLimits } from './limits.ts';
import { Reconnector, type DialResult } from './reconnect.ts';
import { ConnectionRefusals, type ConnectionRefusal } from './refusals.ts';
import { CHANNELS } from './types.ts';
import type {
  Channel,
  Credential,
  Hello,
  Peer,
  PeerCredential,
  PeerEvent,
  PeerStats,
  Transport,
  TransportHandlers,
  TransportLimits,
  TransportStats,
} from './types.ts';

/** The part of pino's interface that the transport uses. */
export interface TransportLogger {
  debug(fields: object, message: string): void;
  warn(fields: object, message: string): void;
}

/** An open connection to one peer, admitted or not. */
export interface BaseLink {
  readonly id: NodeId;
  readonly role: 'dialer' | 'listener';
  readonly hello: Hello | null;
  /** Credential of the peer; null until it is admitted. */
  readonly credential: PeerCredential | null;
  /** IP address of the peer. */
  readonly host: string;
  /** Key that both sides have proved; null until the peer is admitted. */
  readonly key: string | Uint8Array | null;
  /** This side authenticated with a join token. */
  readonly bearsToken: boolean;
  /** Handshake number, assigned by the side with the smaller peer id. */
  readonly number: number;
  /** Closed on purpose, by this side or the peer: the peer's process is not probed. */
  readonly wanted: boolean;
  /** Returns false if the queue of the channel is full. */
  send(channel: Channel, parts: readonly Uint8Array[], length: number): boolean;
  prepare(channel: Channel): void;
  queuedBytes(channel: Channel): number;
  /** Number of frames that would be lost if the connection closed now. */
  queuedFrames(): number;
  /** Sends the peer the reason, then closes. */
  dismiss(code: string, message: string): void;
  /**
   * Closes gracefully: data written before is sent first. For this side the connection ends at
   * once.
   */
  close(): unknown;
}

/**
 * Reason why a connection was not admitted. `broken`: it ended, which says nothing about the peer.
 */
export type Failure =
  | Exclude<HandshakeOutcome, { type: 'admitted' }>
  | { readonly type: 'timeout' }
  | { readonly type: 'broken' };

export interface BaseOptions {
  readonly handlers: TransportHandlers;
  readonly credential: () => Credential;
  readonly wallTime: () => number;
  readonly limits?: PartialTransportLimits | undefined;
  readonly logger?: TransportLogger | undefined;
  /** Runs `task` after `delayMs`; returns a function that cancels it. */
  schedule(delayMs: number, task: () => void): () => void;
  /** Uniform in [0, 1). */
  random(): number;
}

const CLOSE_DUPLICATES_MS = 1000;
/**
 * First handshake number of a process = its start time in milliseconds times this. A node makes
 * fewer handshakes in a millisecond, so the numbers of its next start are higher.
 */
const HANDSHAKE_NUMBERS_PER_MS = 1024;

/** State of a peer that was admitted at least once. */
interface PeerState<L> {
  readonly id: NodeId;
  /** Admitted connections, oldest first. */
  readonly links: L[];
  /** The active connection: the preferred one of `links`. */
  current: L | null;
  peer: Peer;
  /** Deleted with its last connection. */
  transient: boolean;
  framesSent: number;
  bytesSent: number;
  framesReceived: number;
  bytesReceived: number;
  framesDropped: number;
}

export abstract class BaseTransport<L extends BaseLink> implements Transport {
  abstract readonly address: string;
  readonly limits: TransportLimits;
  protected readonly handlers: TransportHandlers;
  protected readonly logger: TransportLogger | undefined;
  protected readonly reconnector: Reconnector;
  readonly #refusals: ConnectionRefusals;
  readonly #peers = new Map<NodeId, PeerState<L>>();
  /** Peers of `#peers` without a connection, the first to be forgotten first. */
  readonly #disconnected = new Set<NodeId>();
  readonly #options: BaseOptions;
  #nextNumber: number;
  readonly #timers = new Set<() => void>();
  /** Address being dialled → number of forms of the secret that its peer has refused. */
  readonly #refusedForms = new Map<string, number>();
  #malformed = 0;
  protected closing = false;

  constructor(options: BaseOptions) {
    this.#options = options;
    this.#nextNumber = Math.max(0, Math.floor(options.wallTime())) * HANDSHAKE_NUMBERS_PER_MS;
    this.limits = resolveLimits(options.limits);
    this.handlers = options.handlers;
    this.logger = options.logger;
    this.#refusals = new ConnectionRefusals((event) => {
      this.logger?.debug({ ...event }, 'peer refused');
      this.#emit(event);
    });
    this.reconnector = new Reconnector({
      dial: (address, done) => this.#dialWithEachForm(address, done),
      linked: (id) => this.peer(id) !== undefined,
      lost: (id) => {
        const state = this.#peers.get(id);
        if (state !== undefined) this.#emit({ type: 'lost', peer: state.peer });
      },
      dialled: (address, id, failure) => {
        if (!this.closing) options.handlers.dialled?.(address, id, failure);
      },
      schedule: (delayMs, task) => options.schedule(delayMs, task),
      random: () => options.random(),
    });
  }

  abstract close(): Promise<void>;
  /** Dials once. Calls `done` once, at the end of admission. `only`: the one peer to admit. */
  protected abstract dial(address: string, done: (result: DialResult) => void, only?: NodeId): void;
  /** Peer id of this node. */
  protected abstract readonly ownPeerId: string;

  connect(address: string): void {
    parseAddress(address);
    if (!this.closing && address !== this.address) this.reconnector.connect(address);
  }

  disconnect(address: string): void {
    this.reconnector.disconnect(address);
  }

  dialPeer(id: NodeId, address: string): void {
    parseAddress(address);
    if (!this.closing && this.peer(id) === undefined) this.#dialWithEachForm(address, () => undefined, id);
  }

  peers(): readonly Peer[] {
    const peers: Peer[] = [];
    for (const state of this.#peers.values()) if (state.current !== null) peers.push(state.peer);
    return peers;
  }

  peer(id: NodeId): Peer | undefined {
    const state = this.#peers.get(id);
    return state === undefined || state.current === null ? undefined : state.peer;
  }

  send(to: NodeId, channel: Channel, parts: readonly Uint8Array[]): boolean {
    let length = 0;
    for (const part of parts) length += part.byteLength;
    const limit = this.limits.maxFrameBytes[channel];
    if (length > limit) {
      throw new KvorumError('ERR_TOO_LARGE', `a ${channel} frame of ${length} bytes is over the limit of ${limit}`);
    }
    const state = this.#peers.get(to);
    if (state === undefined) return false;
    if (state.current === null || this.closing || !state.current.send(channel, parts, length)) {
      state.framesDropped++;
      return false;
    }
    state.framesSent++;
    state.bytesSent += length;
    return true;
  }

  prepare(to: NodeId, channel: Channel): void {
    this.#peers.get(to)?.current?.prepare(channel);
  }

  queuedBytes(to: NodeId, channel: Channel): number {
    return this.#peers.get(to)?.current?.queuedBytes(channel) ?? 0;
  }

  hangUp(id: NodeId): void {
    for (const link of Array.from(this.#peers.get(id)?.links ?? [])) link.close();
  }

  hangUpTokenLinks(id: NodeId): void {
    for (const link of Array.from(this.#peers.get(id)?.links ?? [])) if (isByToken(link)) link.close();
  }

  hangUpFormerSecret(isKept: (id: NodeId) => boolean, limit: number): number {
    const keys = acceptedKeys(this.#options.credential());
    const isFormer = (link: L): boolean => isByKey(link) && link.key !== null && !keys.has(link.key);
    const former: NodeId[] = [];
    for (const { id, links } of this.#peers.values()) {
      if (former.length === limit) break;
      if (links.some(isFormer) && !isKept(id)) former.push(id);
    }
    for (const id of former) this.hangUp(id);
    return former.length;
  }

  peersWithSecret(secret: string): readonly Peer[] {
    const keys = acceptedKeys({ secret });
    const hasSecret = (link: L | null): boolean => link !== null && link.key !== null && keys.has(link.key);
    return [...this.#peers.values()].filter(({ current }) => hasSecret(current)).map(({ peer }) => peer);
  }

  drop(id: NodeId, code: string, message: string): void {
    const { links = [], current = null } = this.#peers.get(id) ?? {};
    // Closing the active connection closes the duplicates without a reason, so it comes last.
    for (const link of Array.from(links)) if (link !== current) link.dismiss(code, message);
    current?.dismiss(code, message);
  }

  refuserAt(address: string): NodeId | null {
    return this.#refusals.refuserAt(address);
  }

  stats(): TransportStats {
    const peers: PeerStats[] = [];
    for (const state of this.#peers.values()) {
      if (state.transient) continue;
      const { id, framesSent, bytesSent, framesReceived, bytesReceived, framesDropped, current } = state;
      let queuedBytes = 0;
      if (current !== null) for (const channel of CHANNELS) queuedBytes += current.queuedBytes(channel);
      peers.push({ id, framesSent, bytesSent, framesReceived, bytesReceived, framesDropped, queuedBytes });
    }
    return { peers, refused: this.#refusals.counts(), malformed: this.#malformed };
  }

  #dialWithEachForm(address: string, done: (result: DialResult) => void, only?: NodeId): void {
    const dialled = (result: DialResult): void => {
      if (result.type === 'refused' && this.#refusedForms.has(address) && !this.closing) {
        return this.#dialWithEachForm(address, done, only);
      }
      this.#refusedForms.delete(address);
      done(result);
    };
    this.dial(address, dialled, only);
  }

  /** Returns true if the secret has another form to try with the peer that refused this one. */
  #hasNextForm(address: string, code: string): boolean {
    const others = otherForms(this.#options.credential());
    const refused = (this.#refusedForms.get(address) ?? 0) + 1;
    const hasNext = (code === 'ERR_WRONG_SECRET' || code === 'ERR_BAD_TOKEN') && refused <= others.length;
    if (hasNext) this.#refusedForms.set(address, refused);
    else this.#refusedForms.delete(address);
    return hasNext;
  }

  /** Credential for a dial to this address; `dialled` is null for a listener. */
  #credentialFor(dialled: string | null): Credential {
    const credential = this.#options.credential();
    const refused = dialled === null ? 0 : (this.#refusedForms.get(dialled) ?? 0);
    return refused === 0 ? credential : (otherForms(credential)[refused - 1] ?? credential);
  }

  /**
   * Creates the handshake of one connection with the current credential. `dialled`: null for a
   * listener.
   */
  protected newHandshake({ role, id, host }: L, remotePeerId: string, dialled: string | null): Handshake {
    const { handlers, wallTime } = this.#options;
    return new Handshake({
      role,
      credential: this.#credentialFor(dialled),
      number: this.#nextNumber++,
      ownPeerId: this.ownPeerId,
      remotePeerId,
      remoteId: id,
      wallTime,
      hello: () => handlers.hello(),
      tokenIssuers: () => handlers.tokenIssuers?.() ?? [],
      admit: (hello, proved) => handlers.admit(hello, proved),
      refused: (refusal) => {
        if (role === 'listener' && !this.closing) handlers.refused?.({ ...refusal, host });
      },
    });
  }

  /** The active connection of a peer; undefined while the peer is not connected. */
  protected current(id: NodeId): L | undefined {
    return this.#peers.get(id)?.current ?? undefined;
  }

  /**
   * Registers a connection that both sides admitted. `dialled`: the address that this node dialled
   * for it, null if the peer dialled.
   */
  protected onAdmitted(link: L, hello: Hello, dialled: string | null): void {
    if (link.bearsToken && !this.#bearsToken()) {
      link.close();
      return;
    }
    const peer = peerOf(link, hello);
    const state = this.#stateOf(peer);
    state.links.push(link);
    this.#refusals.clear('in', hello.address);
    this.#refusals.clear('out', dialled ?? hello.address);
    const previous = state.current;
    if (previous !== null && this.ownPeerId < hello.peerId) {
      this.#schedule(CLOSE_DUPLICATES_MS, () => this.#closeDuplicates(state));
    }
    // The address claimed by the bearer of a join token is not trusted.
    this.reconnector.up(peer.id, isByToken(link) ? null : peer.address, dialled);
    // The `dialled` handler may have closed the connection.
    if ((previous !== null && this.#isPreferred(previous, link)) || !state.links.includes(link)) return;
    state.peer = peer;
    state.transient = this.handlers.transient?.(hello) ?? false;
    state.current = link;
    this.#emit({ type: 'up', peer });
  }

  /** Ends all dialling, timers and events. */
  protected stop(): void {
    this.closing = true;
    this.reconnector.close();
    for (const cancel of this.#timers) cancel();
    this.#timers.clear();
  }

  #schedule(delayMs: number, task: () => void): void {
    const cancel = this.#options.schedule(delayMs, () => {
      this.#timers.delete(cancel);
      task();
    });
    this.#timers.add(cancel);
  }

  #bearsToken(): boolean {
    const credential = this.#options.credential();
    return credential !== null && 'token' in credential;
  }

  /**
   * Returns true if `one` wins against its duplicate `other`. Compares only facts that both sides
   * have.
   */
  #isPreferred(one: L, other: L): boolean {
    if (isByToken(one) !== isByToken(other)) return isByToken(other);
    const [oneEpoch, otherEpoch] = [this.#epoch(one), this.#epoch(other)];
    return oneEpoch === otherEpoch ? one.number > other.number : oneEpoch > otherEpoch;
  }

  /**
   * Boot epoch of the side that numbers the handshakes. It grows even if that side's clock is set
   * back.
   */
  #epoch({ hello }: L): number {
    if (hello !== null && hello.peerId < this.ownPeerId) return hello.bootEpoch;
    return this.handlers.hello().bootEpoch;
  }

  #closeDuplicates(state: PeerState<L>): void {
    for (const link of Array.from(state.links)) if (link !== state.current) link.close();
  }

  /**
   * Reports a connection that was not admitted. Returns the result of the dial, if there was one.
   */
  protected onFailed(failure: Failure, dialled: string | null, { host: remoteHost, id }: L): DialResult {
    switch (failure.type) {
      case 'refused': {
        // Only a peer that has proved the secret sends a Hello. Of others only the host is useful:
        // the port of an incoming connection is arbitrary.
        const address = dialled ?? failure.hello?.address ?? remoteHost;
        const { code, message, by, hello } = failure;
        if (dialled !== null && by === 'them' && this.#hasNextForm(dialled, code)) return { type: 'refused' };
        this.refuse(dialled === null ? 'in' : 'out', { address, code, message, by, hello }, id);
        return { type: 'refused' };
      }
      case 'malformed':
        this.onMalformed(remoteHost, failure.reason);
        return { type: 'failed' };
      case 'timeout':
        this.#refusals.count('ERR_TIMEOUT');
        return { type: 'failed' };
      default:
        return { type: 'reset' };
    }
  }

  protected refuse(direction: 'in' | 'out', refusal: ConnectionRefusal, id: NodeId | null = null): void {
    const text = refusal.by === 'us' ? refusal.message : `the peer refused this node: ${refusal.message}`;
    this.#refusals.add(direction, { ...refusal, message: text }, id);
  }

  protected onMalformed(remote: string, reason: unknown): void {
    this.#malformed++;
    this.logger?.debug({ remote, reason }, 'received malformed data');
  }

  protected onClosed(link: L): void {
    const state = this.#peers.get(link.id);
    const index = state?.links.indexOf(link) ?? -1;
    if (state === undefined || index < 0) return;
    state.links.splice(index, 1);
    state.framesDropped += link.queuedFrames();
    if (state.links.length === 0 && !state.transient) this.#rememberDisconnected(state.id);
    if (state.current !== link) return;
    state.current = null;
    for (const duplicate of Array.from(state.links)) duplicate.close();
    if (state.transient) this.#peers.delete(state.id);
    this.#emit({ type: 'down', peer: state.peer });
    this.reconnector.down(state.id, link.wanted);
  }

  #rememberDisconnected(id: NodeId): void {
    if (this.#disconnected.add(id).size <= MAX_PEERS_REMEMBERED) return;
    this.forget(this.#disconnected.values().next().value!);
  }

  forget(id: NodeId): void {
    if (this.#disconnected.delete(id)) this.#peers.delete(id);
  }

  /**
   * Delivers a frame to the driver. An error of its handler is thrown on, and closes the
   * connection.
   */
  protected onFrame(link: L, channel: Channel, frame: Uint8Array): void {
    const state = this.#peers.get(link.id);
    if (state?.current !== link || this.closing) return;
    state.framesReceived++;
    state.bytesReceived += frame.byteLength;
    this.handlers.frame(link.id, channel, frame, credentialOf(link));
  }

  #stateOf(peer: Peer): PeerState<L> {
    this.#disconnected.delete(peer.id);
    let state = this.#peers.get(peer.id);
    if (state !== undefined) return state;
    state = {
      id: peer.id,
      links: [],
      current: null,
      peer,
      transient: false,
      framesSent: 0,
      bytesSent: 0,
      framesReceived: 0,
      bytesReceived: 0,
      framesDropped: 0,
    };
    this.#peers.set(peer.id, state);
    return state;
  }

  #emit(event: PeerEvent): void {
    if (!this.closing) this.handlers.peer(event);
  }
}

function peerOf(link: BaseLink, hello: Hello): Peer {
  const { id, name, address } = hello;
  const { host, role } = link;
  return { id, name, address, hello, credential: credentialOf(link), dialled: role === 'dialer', host };
}

/** Returns true if either side authenticated with a join token. Both sides get the same result. */
function isByToken(link: BaseLink): boolean {
  return link.bearsToken || credentialOf(link).type === 'token';
}

/** Returns true if both sides authenticated with the secret, or with the agent key. */
function isByKey(link: BaseLink): boolean {
  const { type } = credentialOf(link);
  return !link.bearsToken && (type === 'secret' || type === 'agentKey');
}

function credentialOf({ credential }: BaseLink): PeerCredential {
  invariant(credential !== null, 'an admitted link has a credential');
  return credential;
}
