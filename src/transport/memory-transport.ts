/**
 * An in-memory network for simulation and tests. Its clock and randomness are passed in, so that
 * the same inputs give the same run. Members are identified by their addresses.
 *
 *     const network = new MemoryNetwork({ schedule });
 *     const a = network.createTransport({ address: 'a:1', credential, wallTime, handlers });
 *     network.cut('a:1', 'b:1');       // both ways; cutOneWay for one
 *     network.crash('b:1');            // its peers see the connection close, and a closed port
 *
 * It models these properties of TCP: order within a connection and direction, closed ports that
 * refuse, and cuts that are noticed only by missing keep-alives. Frames in flight across a cut are
 * lost. A frame counts as queued until it is delivered, so a slow network (`delayMs`) fills queues.
 * The handshake is the real one.
 */
import type { NodeId } from '../raft/types.ts';
import { KvorumError, invariant } from '../errors.ts';
import { parseAddress } from './address.ts';
import { decodeControl, encodeControl, type Handshake, type HandshakeStep } from './handshake/handshake.ts';
import { BaseTransport, type BaseLink, type Failure, type TransportLogger } from './base-transport.ts';
import { parseRefusal } from './handshake/hello.ts';
import { ADMISSION_TIMEOUT_MS, DIAL_TIMEOUT_MS, KEEPALIVE_INTERVAL_MS, KEEPALIVE_MISSED } from './limits.ts';
import type { PartialTransportLimits } from './limits.ts';
import type { DialResult } from './reconnect.ts';
import { CHANNELS } from './types.ts';
import type { Channel, Credential, Hello, PeerCredential, Transport, TransportHandlers } from './types.ts';

/** Kind of traffic: a channel, or `control` for connecting, admission and closing. */
export type Traffic = Channel | 'control';

export interface MemoryNetworkOptions {
  /**
   * Runs `task` after `delayMs` of the network's time. Tasks of the same time run in the order in
   * which they were scheduled. Returns a function that cancels the task.
   */
  schedule(delayMs: number, task: () => void): () => void;
  /**
   * One-way delay. Default 1 ms. Frames of one channel and connection never overtake each other.
   */
  delayMs?(from: string, to: string, traffic: Traffic, bytes: number): number;
  /** Returns true if this frame is lost. Called for frames only. Default: no frame is lost. */
  lose?(from: string, to: string, channel: Channel, bytes: number): boolean;
  /** Uniform in [0, 1), for the jitter of the back-off. Default: always 0. */
  random?(): number;
}

export interface MemoryTransportOptions {
  /** HOST:PORT; port 0 selects a free one. */
  readonly address: string;
  /**
   * Called at each handshake, so the credential may change; existing connections stay. Null: no
   * peer is admitted. Must not throw.
   */
  readonly credential: () => Credential;
  /** Milliseconds since the epoch, for the expiry of join tokens. */
  readonly wallTime: () => number;
  readonly handlers: TransportHandlers;
  readonly limits?: PartialTransportLimits;
  readonly logger?: TransportLogger;
  /** The process that runs this transport. Default: one that always runs, on the network's time. */
  readonly process?: NetworkProcess;
}

/**
 * The process behind an address. While it is paused, its tasks wait; once it is gone, they never
 * run.
 */
export interface NetworkProcess {
  enter(task: () => void): void;
  /** Starts a timer of the process. Returns a function that cancels it. */
  schedule(delayMs: number, task: () => void): () => void;
}

type FailedDial = Extract<DialResult, { type: 'port-closed' | 'failed' }>;

/** Longer than a dial, so that a node which does not wait for its lookup goes wrong. */
const LOOKUP_MS = 20;
const LINK_TIMEOUT_MS = KEEPALIVE_INTERVAL_MS * KEEPALIVE_MISSED;

export class MemoryNetwork {
  readonly options: Required<MemoryNetworkOptions>;
  readonly #hosts = new Map<string, MemoryTransport>();
  /** DNS name with a port → its addresses. */
  readonly #aliases = new Map<string, readonly string[]>();
  readonly #connections = new Set<MemoryConnection>();
  /** Directions that are cut, as `from to`, each with a token that identifies the cut. */
  readonly #cuts = new Map<string, object>();
  #nextPort = 20_000;

  constructor(options: MemoryNetworkOptions) {
    this.options = {
      schedule: (delayMs, task) => options.schedule(delayMs, task),
      delayMs: options.delayMs?.bind(options) ?? (() => 1),
      lose: options.lose?.bind(options) ?? (() => false),
      random: options.random?.bind(options) ?? (() => 0),
    };
  }

  /** Throws ERR_ADDRESS_IN_USE. */
  createTransport(options: MemoryTransportOptions): Transport {
    const { host, port } = parseAddress(options.address);
    const address = port === 0 ? `${host}:${this.#nextPort++}` : options.address;
    if (this.#hosts.has(address)) {
      throw new KvorumError('ERR_ADDRESS_IN_USE', `the peer address ${address} is in use`);
    }
    const transport = new MemoryTransport(this, address, options);
    this.#hosts.set(address, transport);
    return transport;
  }

  /**
   * Makes `alias` a DNS name for one or more addresses. A dial to the name reaches only one of
   * them: that of the dialer if the name has it, as resolvers sort by distance, else the first.
   */
  addAlias(alias: string, address: string, ...more: readonly string[]): void {
    this.#aliases.set(alias, [address, ...more]);
  }

  /** Drops all traffic between the two, in both directions, until `heal`. */
  cut(a: string, b: string): void {
    this.cutOneWay(a, b);
    this.cutOneWay(b, a);
  }

  cutOneWay(from: string, to: string): void {
    const key = `${from} ${to}`;
    if (this.#cuts.has(key)) return;
    const token = {};
    this.#cuts.set(key, token);
    // The side that receives nothing closes its end when the keep-alive timeout has passed.
    this.options.schedule(LINK_TIMEOUT_MS, () => {
      if (this.#cuts.get(key) !== token) return;
      for (const connection of Array.from(this.#connections)) connection.silent(from, to);
    });
  }

  /** Heals both directions between the two. */
  heal(a: string, b: string): void {
    this.#cuts.delete(`${a} ${b}`);
    this.#cuts.delete(`${b} ${a}`);
    for (const connection of Array.from(this.#connections)) connection.healed();
  }

  healOneWay(from: string, to: string): void {
    if (!this.#cuts.delete(`${from} ${to}`)) return;
    for (const connection of Array.from(this.#connections)) connection.healed();
  }

  healAll(): void {
    this.#cuts.clear();
    for (const connection of Array.from(this.#connections)) connection.healed();
  }

  /**
   * Breaks the connections between the two at once, as by a reset that both ends see. Data in
   * flight is lost.
   */
  reset(a: string, b: string): void {
    for (const connection of Array.from(this.#connections)) connection.reset(a, b);
  }

  isCut(from: string, to: string): boolean {
    return this.#cuts.has(`${from} ${to}`);
  }

  /**
   * Kills the process at this address: its transport stops, and its peers see their connections
   * close. The address can be used again at once.
   */
  crash(address: string): void {
    this.#hosts.get(address)?.halt();
  }

  // The following methods are for the transports of this network.

  addressesOf(name: string): readonly string[] {
    return this.#aliases.get(name) ?? [name];
  }

  remove(address: string): void {
    this.#hosts.delete(address);
  }

  delay(from: string, to: string, traffic: Traffic, bytes: number): number {
    return this.options.delayMs(from, to, traffic, bytes);
  }

  /** Dials an address. The answer comes after one delay each way. */
  dial(dialer: MemoryTransport, address: string, done: (result: MemoryLink | FailedDial) => void): void {
    const from = dialer.address;
    const found = this.addressesOf(address);
    const to = found.includes(from) ? from : found[0]!;
    let answered = false;
    const answer = (result: MemoryLink | FailedDial): void => {
      if (answered) return;
      answered = true;
      cancel();
      dialer.process.enter(() => done(result));
    };
    const cancel = this.options.schedule(DIAL_TIMEOUT_MS, () => answer({ type: 'failed', cause: 'timeout' }));
    this.options.schedule(this.delay(from, to, 'control', 0), () => {
      if (this.isCut(from, to)) return;
      const listener = this.#hosts.get(to);
      this.options.schedule(this.delay(to, from, 'control', 0), () => {
        if (this.isCut(to, from) || answered) return;
        if (listener === undefined || this.#hosts.get(to) !== listener) return answer({ type: 'port-closed' });
        // libp2p knows itself by its key, which a copy of the data directory has too.
        if (listener.hello().peerId === dialer.hello().peerId) return answer({ type: 'failed', cause: 'self' });
        if (this.#hosts.get(from) !== dialer) return;
        const connection = new MemoryConnection(this, dialer, listener, () => this.#connections.delete(connection));
        this.#connections.add(connection);
        answer(connection.dialerEnd);
      });
    });
  }
}

/** MemoryConnection is a connection with its two ends. */
class MemoryConnection {
  readonly network: MemoryNetwork;
  readonly dialerEnd: MemoryLink;
  readonly listenerEnd: MemoryLink;
  readonly #ended: () => void;

  constructor(network: MemoryNetwork, dialer: MemoryTransport, listener: MemoryTransport, ended: () => void) {
    this.network = network;
    this.#ended = ended;
    this.dialerEnd = new MemoryLink(this, dialer, listener, 'dialer');
    this.listenerEnd = new MemoryLink(this, listener, dialer, 'listener');
  }

  other(end: MemoryLink): MemoryLink {
    return end === this.dialerEnd ? this.listenerEnd : this.dialerEnd;
  }

  /** Closes the end at `to`, which receives nothing from `from` any more. */
  silent(from: string, to: string): void {
    for (const end of [this.dialerEnd, this.listenerEnd]) {
      if (end.ownAddress === to && end.remoteAddress === from) end.process.enter(() => end.end());
    }
  }

  /** Closes both ends if the connection is between these two addresses. */
  reset(a: string, b: string): void {
    const { ownAddress, remoteAddress } = this.dialerEnd;
    if (!((ownAddress === a && remoteAddress === b) || (ownAddress === b && remoteAddress === a))) return;
    for (const end of [this.dialerEnd, this.listenerEnd]) end.process.enter(() => end.end());
  }

  /**
   * Closes an end whose other end closed during a cut: a host answers data for an unknown
   * connection with a reset.
   */
  healed(): void {
    for (const end of [this.dialerEnd, this.listenerEnd]) {
      const other = this.other(end);
      if (end.phase === 'closed' || other.phase !== 'closed') continue;
      const delayMs = this.network.delay(other.ownAddress, end.ownAddress, 'control', 0);
      this.network.options.schedule(delayMs, () => {
        if (!this.network.isCut(other.ownAddress, end.ownAddress)) end.process.enter(() => end.end());
      });
    }
  }

  ended(): void {
    if (this.dialerEnd.phase === 'closed' && this.listenerEnd.phase === 'closed') this.#ended();
  }
}

class MemoryLink implements BaseLink {
  readonly id: NodeId;
  readonly role: 'dialer' | 'listener';
  readonly ownAddress: string;
  readonly remoteAddress: string;
  hello: Hello | null = null;
  credential: PeerCredential | null = null;
  key: string | Uint8Array | null = null;
  bearsToken = false;
  number = 0;
  wanted = false;
  phase: 'admitting' | 'up' | 'closed' = 'admitting';
  readonly #connection: MemoryConnection;
  readonly #owner: MemoryTransport;
  readonly #newHandshake: () => Handshake;
  /** The listener's handshake begins with the first message of the dialer, as on a real network. */
  #handshake: Handshake | null = null;
  readonly #cancelTimeout: () => void;
  readonly #queued = new Map<Channel, { bytes: number; frames: number }>();
  /** Frames that arrived before the last message of the handshake. */
  readonly #early: { readonly channel: Channel; readonly frame: Uint8Array }[] = [];
  /** Deliveries in flight by kind of traffic, in order. */
  readonly #lanes = new Map<Traffic, ((arrived: boolean) => void)[]>();

  constructor(
    connection: MemoryConnection,
    owner: MemoryTransport,
    remote: MemoryTransport,
    role: 'dialer' | 'listener',
  ) {
    const remoteHello = remote.hello();
    this.id = remoteHello.id;
    this.role = role;
    this.ownAddress = owner.address;
    this.remoteAddress = remote.address;
    this.#connection = connection;
    this.#owner = owner;
    this.#newHandshake = () => owner.handshakeFor(this, remoteHello.peerId);
    this.#cancelTimeout = owner.process.schedule(ADMISSION_TIMEOUT_MS, () => {
      if (this.phase === 'admitting') this.#fail({ type: 'timeout' });
    });
    for (const channel of CHANNELS) this.#queued.set(channel, { bytes: 0, frames: 0 });
    owner.register(this);
  }

  get process(): NetworkProcess {
    return this.#owner.process;
  }

  get host(): string {
    return parseAddress(this.remoteAddress).host;
  }

  begin(): void {
    const admission = (this.#handshake = this.#newHandshake());
    this.#step(() => admission.start());
  }

  send(channel: Channel, parts: readonly Uint8Array[], length: number): boolean {
    const queued = this.#queued.get(channel)!;
    if (this.phase !== 'up') return false;
    if (queued.frames > 0 && queued.bytes + length > this.#owner.limits.maxQueueBytes[channel]) return false;
    queued.bytes += length;
    queued.frames++;
    // Copies the frame: on a real network, too, the receiver's bytes are its own.
    const frame = new Uint8Array(length);
    let at = 0;
    for (const part of parts) {
      frame.set(part, at);
      at += part.byteLength;
    }
    const lost = this.#connection.network.options.lose(this.ownAddress, this.remoteAddress, channel, length);
    this.#transmit(channel, length, (arrived) => {
      queued.bytes -= length;
      queued.frames--;
      if (arrived && !lost) this.#connection.other(this).#receive(channel, frame);
    });
    return true;
  }

  /** Does nothing: the channels of this network are always ready. */
  prepare(): void {}

  queuedBytes(channel: Channel): number {
    return this.#queued.get(channel)!.bytes;
  }

  queuedFrames(): number {
    let frames = 0;
    for (const queued of this.#queued.values()) frames += queued.frames;
    return frames;
  }

  dismiss(code: string, message: string): void {
    if (this.phase === 'up') this.#control(encodeControl({ t: 'dismissed', code, message }));
    this.close();
  }

  close(): void {
    this.wanted = true;
    this.end();
  }

  /**
   * Closes this end. The other end closes once all data in flight has arrived, if the direction is
   * not cut.
   */
  end(): void {
    if (this.phase === 'closed') return;
    const admitting = this.phase === 'admitting';
    this.phase = 'closed';
    this.#cancelTimeout();
    if (admitting) {
      const outcome = this.#handshake?.ended() ?? null;
      this.#owner.failed(this, outcome === null || outcome.type === 'admitted' ? { type: 'broken' } : outcome);
    }
    const other = this.#connection.other(this);
    if (other.phase !== 'closed') {
      this.#transmitLast((arrived) => {
        if (arrived) other.end();
      });
    }
    this.#owner.closed(this);
    this.#connection.ended();
  }

  /** Ends the connection of a killed process without running any more of its code. */
  halt(): void {
    if (this.phase === 'closed') return;
    this.phase = 'closed';
    this.#cancelTimeout();
    this.#transmitLast((arrived) => {
      if (arrived) this.#connection.other(this).end();
    });
    this.#connection.ended();
  }

  #control(message: Uint8Array): void {
    this.#transmit('control', message.byteLength, (arrived) => {
      if (arrived) this.#connection.other(this).#onControl(message);
    });
  }

  /**
   * Delivers after the delay, in order within its kind of traffic. `arrived` is false if the
   * direction was cut by then.
   */
  #transmit(traffic: Traffic, bytes: number, deliver: (arrived: boolean) => void): void {
    const { network } = this.#connection;
    const waiting = this.#lanes.getOrInsert(traffic, []);
    waiting.push(deliver);
    // Each timer delivers the oldest message. So the order holds whatever the delays are.
    network.options.schedule(network.delay(this.ownAddress, this.remoteAddress, traffic, bytes), () => {
      const next = waiting.shift();
      invariant(next !== undefined, 'a delivery without a message');
      const arrived = !network.isCut(this.ownAddress, this.remoteAddress);
      this.#connection.other(this).process.enter(() => next(arrived));
    });
  }

  /** As `#transmit`, but after all data in flight of any kind. */
  #transmitLast(deliver: (arrived: boolean) => void): void {
    let pending = 1;
    const arrivals: boolean[] = [];
    const one = (arrived: boolean): void => {
      arrivals.push(arrived);
      if (--pending === 0) deliver(arrivals.at(-1)!);
    };
    for (const [traffic, lane] of this.#lanes) {
      if (lane.length === 0 || traffic === 'control') continue;
      pending++;
      this.#transmit(traffic, 0, one);
    }
    this.#transmit('control', 0, one);
  }

  #receive(channel: Channel, frame: Uint8Array): void {
    // Frames wait until this side has finished admission, too. The peer has finished and counts
    // them as sent.
    if (this.phase === 'admitting') this.#early.push({ channel, frame });
    if (this.phase !== 'up') return;
    try {
      this.#owner.frame(this, channel, frame);
    } catch (error) {
      this.#owner.malformed(this, error);
      this.end();
    }
  }

  #onControl(bytes: Uint8Array): void {
    if (this.phase === 'admitting') {
      const admission = (this.#handshake ??= this.#newHandshake());
      return this.#step(() => admission.receive(bytes));
    }
    if (this.phase !== 'up') return;
    const message = decodeControl(bytes);
    if (message?.['t'] !== 'dismissed') return;
    const { code, message: text } = parseRefusal(message);
    this.wanted = true;
    this.#owner.dismissed(this, code, text);
    this.end();
  }

  #step(step: () => HandshakeStep): void {
    const { send, outcome } = step();
    for (const message of send) this.#control(message);
    if (outcome === null) return;
    this.#cancelTimeout();
    if (outcome.type === 'admitted') {
      this.phase = 'up';
      this.hello = outcome.hello;
      this.credential = outcome.credential;
      this.key = this.#handshake?.key ?? null;
      this.bearsToken = outcome.bearsToken;
      this.number = outcome.number;
      this.#owner.admitted(this, outcome.hello);
      for (const { channel, frame } of this.#early.splice(0)) this.#receive(channel, frame);
    } else this.#fail(outcome);
  }

  #fail(failure: Failure): void {
    this.#cancelTimeout();
    this.phase = 'closed';
    this.#owner.failed(this, failure);
    this.#transmitLast((arrived) => {
      if (arrived) this.#connection.other(this).end();
    });
    this.#owner.closed(this);
    this.#connection.ended();
  }
}

class MemoryTransport extends BaseTransport<MemoryLink> {
  readonly address: string;
  readonly process: NetworkProcess;
  readonly #network: MemoryNetwork;
  readonly #links = new Set<MemoryLink>();
  readonly #dials = new Map<MemoryLink, { readonly address: string; done(result: DialResult): void }>();

  constructor(network: MemoryNetwork, address: string, options: MemoryTransportOptions) {
    const { schedule } = network.options;
    const { process = { enter: (task) => task(), schedule } } = options;
    super({
      handlers: options.handlers,
      credential: options.credential,
      wallTime: options.wallTime,
      limits: options.limits,
      logger: options.logger,
      schedule: (delayMs, task) => process.schedule(delayMs, task),
      random: network.options.random,
    });
    this.process = process;
    this.#network = network;
    this.address = address;
  }

  protected get ownPeerId(): string {
    return this.handlers.hello().peerId;
  }

  hello(): Hello {
    return this.handlers.hello();
  }

  lookUp(address: string, done: (found: readonly string[]) => void, limit = 32): void {
    if (this.#network.addressesOf(address).length === 1) done([address]);
    else this.process.schedule(LOOKUP_MS, () => done(this.#network.addressesOf(address).slice(0, limit)));
  }

  close(): Promise<void> {
    if (!this.closing) {
      this.stop();
      this.#network.remove(this.address);
      for (const link of Array.from(this.#links)) link.close();
    }
    return Promise.resolve();
  }

  halt(): void {
    this.stop();
    this.#network.remove(this.address);
    for (const link of Array.from(this.#links)) link.halt();
    this.#links.clear();
  }

  protected dial(address: string, done: (result: DialResult) => void, only?: NodeId): void {
    this.#network.dial(this, address, (link) => {
      if (!(link instanceof MemoryLink)) return done(link);
      // A process that was paused may find the connection closed already, and gets no further event
      // for it.
      if (link.phase === 'closed') return done({ type: 'reset' });
      if (only !== undefined && link.id !== only) {
        link.close();
        return done({ type: 'failed' });
      }
      if (this.peer(link.id) !== undefined) {
        link.close();
        return done({ type: 'linked', id: link.id });
      }
      this.#dials.set(link, { address, done });
      link.begin();
    });
  }

  handshakeFor(link: MemoryLink, remotePeerId: string): Handshake {
    return this.newHandshake(link, remotePeerId, this.#dials.get(link)?.address ?? null);
  }

  register(link: MemoryLink): void {
    this.#links.add(link);
  }

  admitted(link: MemoryLink, hello: Hello): void {
    const dial = this.#dials.get(link);
    this.#dials.delete(link);
    this.onAdmitted(link, hello, dial?.address ?? null);
    dial?.done({ type: 'linked', id: hello.id });
  }

  failed(link: MemoryLink, failure: Failure): void {
    const dial = this.#dials.get(link);
    this.#dials.delete(link);
    const result = this.onFailed(failure, dial?.address ?? null, link);
    dial?.done(result);
  }

  dismissed(link: MemoryLink, code: string, message: string): void {
    const address = link.hello?.address ?? link.remoteAddress;
    this.refuse('out', { address, code, message, by: 'them', hello: link.hello });
  }

  malformed(link: MemoryLink, reason: unknown): void {
    this.onMalformed(link.remoteAddress, reason);
  }

  closed(link: MemoryLink): void {
    this.#links.delete(link);
    this.onClosed(link);
  }

  frame(link: MemoryLink, channel: Channel, frame: Uint8Array): void {
    this.onFrame(link, channel, frame);
  }
}
