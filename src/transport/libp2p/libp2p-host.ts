/**
 * Creates the libp2p host of a node, with every limit set, because libp2p's defaults are made for
 * the open internet. Features that are not configured here are off: discovery, relay, DHT, hole
 * punching, and libp2p's own ping, which could close a connection. Identify is off as well:
 * admission exchanges the same facts, and identify cost as much as the rest of a connection (ADR
 * 0012).
 */
import type { ComponentLogger, Libp2p, PrivateKey } from '@libp2p/interface';
import { tcp } from '@libp2p/tcp';
import { yamux } from '@libp2p/yamux';
import { createLibp2p } from 'libp2p';
import { NAMES } from '../../base/name-resolver.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { formatAddress, parseAddress, toMultiaddr } from '../address.ts';
import type { TransportLogger } from '../base-transport.ts';
import {
  ADMISSION_TIMEOUT_MS,
  CHANNEL_COUNT,
  DIAL_TIMEOUT_MS,
  INITIAL_WINDOW_BYTES,
  MAX_WINDOW_BYTES,
} from '../limits.ts';
import { findListenHosts } from '../listen-hosts.ts';
import { hostInternals } from './host-internals.ts';
import { emptyPeerStore } from './peer-store.ts';
import { quietNoise } from './quiet-noise.ts';
import type { SocketGuard } from './socket-guard.ts';
import { uncountedConnections } from './uncounted-connections.ts';

export interface Libp2pHost {
  readonly libp2p: Libp2p;
  /** HOST:PORT with the host as given and the port as bound; '' if it does not listen. */
  readonly address: string;
}

/**
 * Maximum number of sockets, admitted or not: ten thousand clients (the driver limits them in
 * admission), and a thousand members and unauthenticated peers. Sockets beyond it are refused. An
 * unauthenticated peer keeps a socket for a few seconds at most.
 */
const MAX_CONNECTIONS = 10_000 + 1024;

/** Nagle's algorithm would delay a small frame until the previous one is acknowledged. */
const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 10_000 };

/** libp2p passes on `lookup`, which its type lacks. */
const DIAL_OPTIONS = { ...SOCKET_OPTIONS, lookup: NAMES.lookup };

/**
 * `::` includes IPv4, as for HTTP and most programs. Without `exclusive`, workers of `node:cluster`
 * would share a port, even port 0, and get each other's connections. libp2p passes on these
 * options, which its type lacks.
 */
const LISTEN_OPTIONS = { ...SOCKET_OPTIONS, ipv6Only: false, exclusive: true };

/**
 * Maximum number of streams per connection and direction: one per channel, one for admission, and
 * one spare.
 */
const MAX_STREAMS = CHANNEL_COUNT + 2;

/**
 * Creates and starts the host. `serve` registers protocols and listeners before the first
 * connection can arrive. `signal` ends the wait for a name that does not resolve yet. Throws
 * ERR_ADDRESS_IN_USE if the port is taken, ERR_CONFIG if the address cannot be listened on.
 */
export async function createHost(
  privateKey: PrivateKey,
  listen: string | null,
  guard: SocketGuard,
  serve: (libp2p: Libp2p) => Promise<void>,
  waiting: { readonly logger?: TransportLogger | undefined; readonly signal?: AbortSignal | undefined },
  maxSockets = MAX_CONNECTIONS,
): Promise<Libp2pHost> {
  const addresses = listen === null ? [] : await listenAddresses(listen, waiting);
  const libp2p = await createLibp2p({
    privateKey,
    addresses: { listen: addresses },
    start: false,
    logger: SILENT,
    transports: [
      tcp({
        // Disabled: the keep-alive of link.ts closes dead connections. The kernel would report a
        // dead host only after some hours.
        inboundSocketInactivityTimeout: 0,
        outboundSocketInactivityTimeout: 0,
        dialOpts: DIAL_OPTIONS,
        listenOpts: LISTEN_OPTIONS,
        maxConnections: maxSockets,
        backlog: 128,
      }),
    ],
    connectionProtector: () => guard,
    connectionEncrypters: [quietNoise()],
    streamMuxers: [
      yamux({
        // Needed only to measure the round trip, by which the window grows.
        enableKeepAlive: true,
        keepAliveInterval: 10_000,
        maxInboundStreams: MAX_STREAMS,
        maxOutboundStreams: MAX_STREAMS,
        // Streams that a peer opens before this side of the connection is ready.
        maxEarlyStreams: MAX_STREAMS,
        streamOptions: {
          initialStreamWindowSize: INITIAL_WINDOW_BYTES,
          maxStreamWindowSize: MAX_WINDOW_BYTES,
          // Unread bytes of a stream that waits for admission. A peer cannot send more than the
          // window.
          maxReadBufferLength: MAX_WINDOW_BYTES,
          // Unlimited, because the queue in front of it is bounded (frames.ts). A write here is one
          // slice of that queue, or one frame.
          maxWriteBufferLength: Infinity,
        },
      }),
    ],
    connectionManager: {
      // Connections per second from one host. The default of 5 would lock out a restarting cluster
      // on one machine or behind one NAT.
      inboundConnectionThreshold: 500,
      // Sockets that have not completed noise. Each is closed after inboundUpgradeTimeout, so
      // unauthenticated peers cannot hold them for long.
      maxIncomingPendingConnections: 256,
      inboundUpgradeTimeout: ADMISSION_TIMEOUT_MS,
      inboundStreamProtocolNegotiationTimeout: ADMISSION_TIMEOUT_MS,
      outboundStreamProtocolNegotiationTimeout: ADMISSION_TIMEOUT_MS,
      connectionCloseTimeout: 500,
      maxParallelDials: 256,
      maxDialQueueLength: 1024,
      // Every dial is for a single address.
      maxPeerAddrsToDial: 1,
      dialTimeout: DIAL_TIMEOUT_MS,
      addressDialTimeout: DIAL_TIMEOUT_MS,
      // Redialling is the task of reconnect.ts, which knows why a connection was lost.
      reconnectRetries: 0,
    },
    // Disabled: it would open a new stream every ten seconds and close connections of peers that
    // are merely busy.
    connectionMonitor: { enabled: false },
    services: { internals: hostInternals, emptyPeerStore, uncountedConnections },
  });
  await serve(libp2p);
  try {
    await libp2p.start();
  } catch (error) {
    throw listen === null ? error : listenError(error, listen);
  }
  if (listen === null) return { libp2p, address: '' };
  return { libp2p, address: formatAddress(parseAddress(listen).host, libp2p.services.internals.boundPort()) };
}

async function listenAddresses(listen: string, waiting: Parameters<typeof findListenHosts>[1]): Promise<string[]> {
  const { host, port } = parseAddress(listen);
  const hosts = await findListenHosts(host, waiting);
  // With port 0 each listener would get a port of its own, so only one address is used.
  return (port === 0 ? hosts.slice(0, 1) : hosts).map((ip) => toMultiaddr({ host: ip, port }).toString());
}

function listenError(cause: unknown, listen: string): KvorumError {
  // libp2p puts the errors of all its listeners into the text of one error.
  const text = messageOf(cause);
  if (text.includes('EADDRINUSE')) {
    return new KvorumError(
      'ERR_ADDRESS_IN_USE',
      `the peer address ${listen} is in use by another process: stop that one, or choose another address`,
      { cause },
    );
  }
  const code = /\b(E[A-Z]{3,})\b/.exec(text)?.[1] ?? 'unknown error';
  const reason = code === 'EADDRNOTAVAIL' ? `this machine does not have that address (${code})` : code;
  return new KvorumError('ERR_CONFIG', `cannot listen for peers on ${listen}: ${reason}`, { cause });
}

/** libp2p formats a line for most of its steps. The transport logs the relevant events itself. */
const silentLogger = Object.assign(() => undefined, {
  enabled: false,
  trace: Object.assign(() => undefined, { enabled: false }),
  error: Object.assign(() => undefined, { enabled: false }),
  newScope: () => silentLogger,
});
const SILENT: ComponentLogger = { forComponent: () => silentLogger };
