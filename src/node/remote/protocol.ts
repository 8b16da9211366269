/**
 * Protocol between a node and its callers elsewhere: services that are not members, over the
 * transport's `client` channel, and the thread that started a node in another thread, over a
 * MessagePort.
 *
 * ```
 * requests   6, version, msgpack [request, …]                  request  [id, method, argument, …]
 * answers    7, version, msgpack [revision, term, answer, …]   answer   [id, kind, field, …]
 * ```
 * A frame costs many times as much as a request, so the requests of one turn share a frame, and so
 * do answers. Trailing null fields are left out. `revision` and `term` are those of the node when
 * it wrote the frame.
 *
 * A stream is a call with several answers. It opens with credit, in batches and in bytes, and the
 * node sends no more until it gets further credit. This limits the queues of both sides.
 */
import { DIRECT_CALLS } from '../../api/call-table.ts';
import { KvorumError } from '../../errors.ts';
import { MAX_REQUEST_ITEMS } from '../../api/request-items.ts';
import { listHead, pack, unpack } from '../../base/msgpack.ts';
import { FRAME } from '../peers/frame-kinds.ts';

export const PROTOCOL_VERSION = 1;

export const REQUESTS = FRAME.requests;
export const ANSWERS = FRAME.answers;

/**
 * Methods that are encoded by hand. All others follow from the call table. A number is never used
 * again. Numbers below 16 concern other requests.
 */
export const METHOD = {
  cancel: 0,
  credit: 1,
  /** The request with the given id, which follows, has this `traceparent`. */
  trace: 2,

  put: DIRECT_CALLS.put.number,
  get: DIRECT_CALLS.get.number,
  delete: DIRECT_CALLS.delete.number,
  list: DIRECT_CALLS.list.number,
  watch: DIRECT_CALLS.watch.number,
  cluster: 24,
  /** Part of a batch that a watch with the option `lazily` has only announced. */
  watchPart: 30,
  /** Only for agents: briefing.ts. */
  briefing: 31,

  // Only for the thread that owns the node. 224 is used up.
  metrics: 225,
  close: 226,
  dhtHost: 227,
} as const;

/** Second field of an answer. */
export const ANSWER = {
  /** Final answer. Its fields depend on the method. */
  result: 0,
  /** Final answer: code, message, outcome, details. */
  error: 1,
  /** A watch is open: the first revision that it will deliver. */
  opened: 2,
  /**
   * Item of a stream. Streams that get the same item share it: then there is a list of ids in place
   * of the id.
   */
  item: 3,
  /** Final answer of a stream. */
  end: 4,
} as const;

/** Id of unrequested messages: the state of the node, for the thread that owns it. */
export const STATE_ID = 0;

/** Ids count from 1 to this, then begin again. */
export const MAX_ID = 2 ** 31 - 1;

/** Unanswered calls of one connection, in each class of call-classes.ts. */
export const MAX_INFLIGHT = 4096;
/** Parts that one connection asks for at once. Their answers fit into its queue at the node. */
export const MAX_PART_CALLS = 4;
/** Watches and observations of one connection. */
export const MAX_STREAMS = 10_000;
/**
 * A frame is sent when it has about this size. One item may be larger, up to the limit of the
 * transport.
 */
export const FRAME_BYTES = 256 * 1024;
/**
 * More than the values of the largest write, and less than the largest frame of the `client`
 * channel (16 MiB).
 */
export const MAX_FRAME_BYTES = 16 * 1024 * 1024;

/** Items and bytes that a stream may be ahead of its reader. */
export const STREAM_BATCHES = 64;
export const STREAM_BYTES = 256 * 1024;

const HEADS: Readonly<Record<typeof REQUESTS | typeof ANSWERS, Uint8Array>> = {
  [REQUESTS]: Uint8Array.of(REQUESTS, PROTOCOL_VERSION),
  [ANSWERS]: Uint8Array.of(ANSWERS, PROTOCOL_VERSION),
};

/** Returns the parts of one frame. */
export function encodeFrame(kind: typeof REQUESTS | typeof ANSWERS, body: readonly unknown[]): Uint8Array[] {
  return [HEADS[kind], pack(body)];
}

/** Bytes of a frame with a single request, besides that request. */
export const SINGLE_HEAD_BYTES = 3;

/** Like `encodeFrame`, for requests that are encoded already. */
export function encodeRequests(requests: readonly Uint8Array[]): Uint8Array[] {
  return [HEADS[REQUESTS], Buffer.concat([listHead(requests.length), ...requests])];
}

/**
 * Decodes the array in a frame. Throws ERR_INVALID_ARGUMENT for a malformed frame, and
 * ERR_WRONG_PROTOCOL for another version.
 */
export function decodeFrame(kind: typeof REQUESTS | typeof ANSWERS, frame: Uint8Array): unknown[] {
  if (frame[0] !== kind) throw malformed(`kind ${frame[0] ?? 'none'}`);
  if (frame[1] !== PROTOCOL_VERSION) {
    throw new KvorumError('ERR_WRONG_PROTOCOL', `version ${frame[1] ?? 'none'} of the requests is not known here`);
  }
  let body: unknown;
  try {
    // A larger frame has one request, which has at most `MAX_REQUEST_ITEMS`.
    body = unpack(frame, 2, kind === REQUESTS ? Math.max(FRAME_BYTES, MAX_REQUEST_ITEMS) : frame.length);
  } catch (cause) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'a frame of requests or answers that cannot be read', { cause });
  }
  if (!Array.isArray(body)) throw malformed('no list');
  return body as unknown[];
}

export function malformed(what: string): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', `malformed frame of requests or answers: ${what}`);
}

export function isId(value: unknown): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 1 && value <= MAX_ID;
}

/** Removes trailing nulls. */
export function trimmed(fields: unknown[]): unknown[] {
  let { length } = fields;
  while (length > 0 && (fields[length - 1] === null || fields[length - 1] === undefined)) length--;
  fields.length = length;
  return fields;
}
