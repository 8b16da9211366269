/**
 * Limits of the transport. Users may change those of `TransportLimits`; the others are constants,
 * each with the reason for its value.
 */
import { CHANNELS, type Channel, type TransportLimits } from './types.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

export const DEFAULT_LIMITS: TransportLimits = {
  maxFrameBytes: {
    raft: 16 * MIB,
    snapshot: 16 * MIB,
    client: 16 * MIB,
    gossip: 64 * KIB,
    ping: 64 * KIB,
    dht: 64 * KIB,
  },
  // The ping queue is small: a probe that waited long is useless, so it is dropped instead.
  maxQueueBytes: { raft: 64 * MIB, snapshot: 8 * MIB, client: 16 * MIB, gossip: MIB, ping: 64 * KIB, dht: MIB },
};

/** Returns `limits` with the defaults for all channels that it does not set. */
export function resolveLimits(limits: PartialTransportLimits = {}): TransportLimits {
  return {
    maxFrameBytes: { ...DEFAULT_LIMITS.maxFrameBytes, ...limits.maxFrameBytes },
    maxQueueBytes: { ...DEFAULT_LIMITS.maxQueueBytes, ...limits.maxQueueBytes },
  };
}

export interface PartialTransportLimits {
  readonly maxFrameBytes?: Partial<Record<Channel, number>>;
  readonly maxQueueBytes?: Partial<Record<Channel, number>>;
}

/**
 * Maximum size of a message on the admission and control stream. While a cluster is bootstrapped a
 * Hello carries the map of initial members, about 200 bytes each; nothing else in it grows.
 */
export const MAX_CONTROL_BYTES = 64 * KIB;

/** Maximum size of the claims of a join token: five short fields, some 140 bytes. */
export const MAX_CLAIMS_BYTES = 256;

/**
 * Maximum number of bytes that a connection may send before it is admitted. Noise, protocol names
 * and the handshake need some 10 KiB, the Hello at most MAX_CONTROL_BYTES. Without this limit an
 * unauthenticated peer could make the multiplexer buffer a frame of 4 GiB.
 */
export const MAX_BYTES_BEFORE_ADMISSION = 256 * KIB;

/**
 * Timeout of each half of admission: from the accepted socket to the end of noise, and from there
 * to admission.
 */
export const ADMISSION_TIMEOUT_MS = 3000;

/**
 * Timeout of TCP connect and noise together. Far above a round trip round the earth, and short
 * enough for an operator who waits.
 */
export const DIAL_TIMEOUT_MS = 3000;

/** Interval at which each side sends a keep-alive on an idle connection. */
export const KEEPALIVE_INTERVAL_MS = 2000;

/**
 * Number of silent intervals after which a connection is closed, whatever TCP reports: a host
 * without power sends no FIN. This only makes room for a new connection. Whether a leader is alive
 * is decided by Raft's election timeout, which is much shorter.
 */
export const KEEPALIVE_MISSED = 5;

/**
 * Back-off between dials: the first delay, doubled after each failure up to the maximum. Each delay
 * is shortened at random by up to a half.
 */
export const BACKOFF_MIN_MS = 50;
export const BACKOFF_MAX_MS = 2000;

/**
 * Delay before dialling a peer again that refused this node. Long, because a refusal lasts until an
 * operator changes something.
 */
export const REFUSED_RETRY_MS = 5000;

/** Initial window of a stream. Part of the wire format: both sides must use the same value. */
export const INITIAL_WINDOW_BYTES = 256 * KIB;

/**
 * Maximum window of a stream: it fills a link of 200 Mbit/s at a round trip of 60 ms. One write can
 * be as large as the window, and a heartbeat waits behind it: encrypting 2 MiB takes some 4 ms.
 */
export const MAX_WINDOW_BYTES = 2 * MIB;

/**
 * Number of distinct refusals remembered, so that each is reported once. The oldest is evicted
 * first.
 */
export const MAX_REFUSALS_REMEMBERED = 1000;

/** Number of disconnected peers whose counters are kept. */
export const MAX_PEERS_REMEMBERED = 1000;

/** Protocol name of a channel, such as `/kvorum/raft/1`. */
export function channelProtocol(channel: Channel): string {
  return `/kvorum/${channel}/1`;
}

export const ADMISSION_PROTOCOL = '/kvorum/admission/2';

export const CHANNEL_COUNT = CHANNELS.length;
