/** Options and limits of the HTTP server. */
import type { GuestOptions } from '../api/api-gate.ts';
import type { HttpOptions, Limits, Logger } from '../api/kvorum-node.ts';
import type { Tracer } from '../base/tracing.ts';

export interface ServeOptions extends HttpOptions {
  /** Default: no log. */
  readonly logger?: Logger;
  /** Another API on the same port. Default: none. */
  readonly guest?: GuestOptions;
  /** Default: no spans. */
  readonly tracer?: Tracer;
  /** Limits the request bodies in memory, in bytes. Further ones wait. Default: by the budget. */
  readonly maxInflightBodyBytes?: number;
  /** Limits the memory of the requests that wait for one limit, in bytes. Default: the same. */
  readonly maxQueueBytes?: number;
  /** Few requests start while the delay of the event loop is above this. Default 400 ms. */
  readonly maxEventLoopDelayMs?: number;
  /** Limits the number of connections. Default 11,000, or less if the process lacks the files. */
  readonly maxConnections?: number;
  /** Limits the calls that wait for a lock, an election or a barrier. Default: by the budget. */
  readonly maxWaiters?: number;
  /** Limits the watches of etcd's API. Default: by the budget. */
  readonly maxWatches?: number;
  /** Time within which the head of a request must arrive. Default 10,000 ms. */
  readonly headersTimeoutMs?: number;
  /** Time within which a request must arrive with its body. Default 30,000 ms. */
  readonly requestTimeoutMs?: number;
  /** Interval of the checks of the two time-outs above. Default 1000 ms. */
  readonly timeoutCheckMs?: number;
  /** Limits the number of event streams. Further ones wait. Default 10,000. */
  readonly maxStreams?: number;
  /** Interval of the heartbeats on every event stream. Default 10,000 ms. */
  readonly streamHeartbeatMs?: number;
  /**
   * A stream ends if its client does not read for this time while events are waiting. Default
   * 60,000 ms.
   */
  readonly streamStallMs?: number;
  /** Interval at which the files of `tls` are read. Default 10,000 ms. */
  readonly readCertificateEveryMs?: number;
}

/**
 * Returns the limit for the request line and headers, in bytes. Percent-encoding makes a key up to
 * three times as long, and 16 KiB are for the rest.
 */
export function maxHeaderBytes({ maxKeyBytes }: Limits): number {
  return Math.max(32 * 1024, 3 * maxKeyBytes + 16 * 1024);
}

/** Returns the time within which the head of a request must arrive, in milliseconds. */
export function headersTimeoutOf({ headersTimeoutMs = 10_000, requestTimeoutMs = 30_000 }: ServeOptions): number {
  return Math.min(headersTimeoutMs, requestTimeoutMs);
}

/** Limit for JSON bodies without values, in bytes. */
export const MAX_JSON_BYTES = 64 * 1024;

/**
 * Returns the limit for a transaction, in bytes. A value of the largest size always fits: JSON
 * needs up to six bytes for one byte (`\u0001`).
 */
export function maxTxnBytes({ maxKeyBytes, maxValueBytes }: Limits): number {
  return 8 * (maxKeyBytes + maxValueBytes);
}

/**
 * Returns the limit for one string of a JSON body, which the largest value fits as base64. A string
 * as long as a whole transaction could take twice its size in the heap, and end a full member.
 */
export function maxTextBytes({ maxKeyBytes, maxValueBytes }: Limits): number {
  return Math.max(2 ** 20, Math.ceil((maxKeyBytes + maxValueBytes) / 3) * 4);
}
