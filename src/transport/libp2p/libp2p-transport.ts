/**
 * Libp2pTransport is the transport for production: libp2p over TCP, with noise and yamux.
 *
 *     const listen = '127.0.0.1:0';
 *     const credential = () => ({ secret });
 *     const transport = await createLibp2pTransport({ privateKey, listen, credential, … });
 *     transport.connect('10.0.0.6:7101');   // dials until `disconnect`; handlers.peer reports `up`
 *     transport.send(id, 'raft', [bytes]);
 */
import { performance } from 'node:perf_hooks';
import { clearInterval, clearTimeout, setInterval, setTimeout } from 'node:timers';
import type { Connection, Libp2p, PrivateKey } from '@libp2p/interface';
import { parseAddress, toMultiaddr } from '../address.ts';
import type { Handshake } from '../handshake/handshake.ts';
import { BaseTransport, type Failure, type TransportLogger } from '../base-transport.ts';
import { resultOfDialError } from './dial-error.ts';
import { createHost } from './libp2p-host.ts';
import {
  ADMISSION_PROTOCOL,
  DIAL_TIMEOUT_MS,
  KEEPALIVE_INTERVAL_MS,
  KEEPALIVE_MISSED,
  channelProtocol,
  type PartialTransportLimits,
} from '../limits.ts';
import { lookUpAddress } from '../name-lookup.ts';
import { Link, type LinkOwner } from './link.ts';
import { inMicrotask } from './microtask.ts';
import type { OutStream } from './out-stream.ts';
import { memberId } from './peer-id.ts';
import type { NodeId } from '../../raft/types.ts';
import type { DialResult } from '../reconnect.ts';
import { SocketGuard } from './socket-guard.ts';
import { CHANNELS } from '../types.ts';
import type { Channel, Credential, Hello, Transport, TransportHandlers } from '../types.ts';

export interface Libp2pTransportOptions {
  /** Ed25519 key: the identity that noise proves. */
  readonly privateKey: PrivateKey;
  /** HOST:PORT; port 0 selects a free one. Null: the node only dials. */
  readonly listen: string | null;
  /**
   * Called at each handshake, so the credential may change; existing connections stay. Null: no
   * peer is admitted. Must not throw.
   */
  readonly credential: () => Credential;
  /** Milliseconds since the epoch, for the expiry of join tokens. */
  readonly wallTime: () => number;
  readonly handlers: TransportHandlers;
  readonly limits?: PartialTransportLimits;
  /** Limits the incoming sockets, admitted or not. Default 11,024. */
  readonly maxSockets?: number;
  /** Default: no log. */
  readonly logger?: TransportLogger;
  /** Ends the wait for the name in `listen` to resolve. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * Creates the transport and resolves once it listens. Rejects with ERR_ADDRESS_IN_USE if the port
 * is taken, ERR_CONFIG if the address cannot be listened on.
 */
export async function createLibp2pTransport(options: Libp2pTransportOptions): Promise<Transport> {
  const transport = new Libp2pTransport(options);
  await transport.open(options);
  return transport;
}

class Libp2pTransport extends BaseTransport<Link> implements LinkOwner {
  readonly lookUp = lookUpAddress;
  readonly #guard: SocketGuard;
  readonly #links = new Map<Connection, Link>();
  /** Dials in progress: their address, and the callback for the result. */
  readonly #dials = new Map<Link, { readonly address: string; done(result: DialResult): void }>();
  #libp2p!: Libp2p;
  #address = '';
  #ownPeerId = '';
  #ticker: NodeJS.Timeout | null = null;
  #lastTickMs = 0;
  #dirty: OutStream[] = [];
  #hasWarnedOfPath = false;
  #closed: Promise<void> | null = null;

  constructor(options: Libp2pTransportOptions) {
    super({
      handlers: options.handlers,
      credential: options.credential,
      wallTime: options.wallTime,
      limits: options.limits,
      logger: options.logger,
      schedule: (delayMs, task) => {
        const timer = setTimeout(task, delayMs);
        return () => clearTimeout(timer);
      },
      random: Math.random,
    });
    this.#guard = new SocketGuard((remote) => this.onMalformed(remote, 'not libp2p'));
  }

  async open({ privateKey, listen, logger, signal, maxSockets }: Libp2pTransportOptions): Promise<void> {
    const serve = (host: Libp2p): Promise<void> => this.#serve(host);
    const { libp2p, address } = await createHost(
      privateKey,
      listen,
      this.#guard,
      serve,
      { logger, signal },
      maxSockets,
    );
    this.#libp2p = libp2p;
    this.#address = address;
    this.#lastTickMs = performance.now();
    this.#ticker = setInterval(() => this.#tick(), KEEPALIVE_INTERVAL_MS);
  }

  get address(): string {
    return this.#address;
  }

  protected get ownPeerId(): string {
    return this.#ownPeerId;
  }

  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    this.stop();
    if (this.#ticker !== null) clearInterval(this.#ticker);
    this.#flush();
    await Promise.all([...this.#links.values()].map((link) => link.close()));
    await this.#libp2p.stop();
  }

  async #serve(libp2p: Libp2p): Promise<void> {
    this.#ownPeerId = libp2p.peerId.toString();
    libp2p.addEventListener('connection:open', ({ detail: connection }) => {
      this.#guard.upgraded(connection);
      this.#links.set(connection, new Link(connection, memberId(connection.remotePeer), this));
    });
    // A connection needs only one stream per protocol and direction.
    const options = { maxInboundStreams: 1, maxOutboundStreams: 1, runOnLimitedConnection: false };
    await libp2p.handle(
      ADMISSION_PROTOCOL,
      (stream, connection) => {
        const link = this.#links.get(connection);
        if (link?.role === 'listener') link.control(stream);
        else stream.abort(new Error('the dialer opens admission'));
      },
      options,
    );
    for (const channel of CHANNELS) {
      await libp2p.handle(
        channelProtocol(channel),
        (stream, connection) => {
          const link = this.#links.get(connection);
          if (link === undefined) stream.abort(new Error('closed'));
          else link.incoming(channel, stream);
        },
        options,
      );
    }
  }

  protected dial(address: string, done: (result: DialResult) => void, only?: NodeId): void {
    void this.#dial(address, done, only);
  }

  async #dial(address: string, done: (result: DialResult) => void, only?: NodeId): Promise<void> {
    let link: Link | undefined;
    try {
      const connection = await this.#libp2p.dial(toMultiaddr(parseAddress(address)), {
        signal: AbortSignal.timeout(DIAL_TIMEOUT_MS),
        // Makes libp2p keep duplicate connections: BaseTransport chooses between them.
        force: true,
      });
      link = this.#links.get(connection);
      if (link === undefined) return done({ type: 'reset' });
      if (only !== undefined && link.id !== only) {
        void link.close();
        return done({ type: 'failed' });
      }
      if (this.peer(link.id) !== undefined) {
        void link.close();
        return done({ type: 'linked', id: link.id });
      }
      this.#dials.set(link, { address, done });
      await link.begin();
    } catch (error) {
      this.logger?.debug({ address, error }, 'dial failed');
      if (link !== undefined && this.#dials.delete(link)) {
        link.abort(error);
        // Noise succeeded, but the peer does not have the protocol: it runs libp2p, but not Kvorum,
        // or another version of it.
        if (error instanceof Error && error.name === 'UnsupportedProtocolError') {
          const refusal = {
            address,
            code: 'ERR_WRONG_PROTOCOL',
            message: NO_ADMISSION,
            by: 'us',
            hello: null,
          } as const;
          this.refuse('out', refusal);
          return done({ type: 'refused' });
        }
      }
      done(link === undefined ? resultOfDialError(error) : { type: 'reset' });
    }
  }

  handshakeFor(link: Link): Handshake {
    const dialled = this.#dials.get(link)?.address ?? null;
    return this.newHandshake(link, link.connection.remotePeer.toString(), dialled);
  }

  admitted(link: Link, hello: Hello): void {
    this.#guard.admitted(link.connection);
    const dial = this.#dials.get(link);
    this.#dials.delete(link);
    this.onAdmitted(link, hello, dial?.address ?? null);
    dial?.done({ type: 'linked', id: hello.id });
  }

  lacksDirectPath(): void {
    if (this.#hasWarnedOfPath) return;
    this.#hasWarnedOfPath = true;
    this.logger?.warn(
      {},
      "direct path disabled: the installed libp2p has other internals, so frames take more CPU; install the versions in Kvorum's package.json",
    );
  }

  failed(link: Link, failure: Failure): void {
    const dial = this.#dials.get(link);
    this.#dials.delete(link);
    const result = this.onFailed(failure, dial?.address ?? null, link);
    dial?.done(result);
  }

  dismissed(link: Link, code: string, message: string): void {
    const address = link.hello?.address ?? link.host;
    this.refuse('out', { address, code, message, by: 'them', hello: link.hello });
  }

  malformed(link: Link, reason: unknown): void {
    this.onMalformed(link.host, reason);
    link.abort(reason);
  }

  closed(link: Link): void {
    this.onClosed(link);
  }

  ended(link: Link): void {
    this.#links.delete(link.connection);
  }

  arriving(link: Link): void {
    this.handlers.arriving?.(link.id);
  }

  frame(link: Link, channel: Channel, frame: Uint8Array): void {
    this.onFrame(link, channel, frame);
  }

  flushLater(stream: OutStream): void {
    // Frames of one turn of the driver's loop are sent together, at its end. `setImmediate` would
    // combine more turns, but measured the same.
    if (this.#dirty.push(stream) === 1) inMicrotask(() => this.#flush());
  }

  #flush(): void {
    const dirty = this.#dirty;
    this.#dirty = [];
    for (const stream of dirty) {
      stream.dirty = false;
      stream.flush();
    }
  }

  /**
   * Sends keep-alives and closes silent connections. A late tick means that this process stood
   * still and has not read the peers' data yet, so they do not count as silent.
   */
  #tick(): void {
    const now = performance.now();
    const late = now - this.#lastTickMs > 1.5 * KEEPALIVE_INTERVAL_MS;
    this.#lastTickMs = now;
    for (const link of this.#links.values()) {
      if (link.phase !== 'up') continue;
      if (link.hasReceived || late) link.silentTicks = 0;
      else if (++link.silentTicks >= KEEPALIVE_MISSED) {
        link.abort('the peer is silent');
        continue;
      }
      link.hasReceived = false;
      link.ping();
      // The peer should have closed this duplicate. It did not, so it does not know the newer
      // connection: closing this one makes it look.
      if (this.current(link.id) !== link && ++link.replacedTicks > KEEPALIVE_MISSED) void link.close();
    }
  }
}

const NO_ADMISSION = 'the peer speaks libp2p, but not this version of Kvorum: upgrade the older of the two nodes';
