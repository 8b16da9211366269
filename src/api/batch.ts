/** Form and limits of `POST /v1/batch`, which carries several short calls (ADR 0079). */

export const BATCH_PATH = '/v1/batch';
/** Header of all answers of a node or agent that takes batches. */
export const BATCH_OFFER = 'kvorum-batch';
/** Value of that header from which a call may have a `traceparent`. Nodes of 0.10.0 send 1. */
export const TRACED_BATCHES = 2;

export const MAX_BATCH_CALLS = 64;
export const MAX_BATCH_BYTES = 64 * 1024;
/** Limits the path and the body of a call, each. So a call needs no memory beside its slot. */
export const MAX_BATCHED_BYTES = 4096;
/** Limits the answer of a call, so that the answer of a batch is sent in one piece. */
export const MAX_BATCHED_ANSWER_BYTES = 16 * 1024;

/** Status of a call that must wait, or has a large answer. Its caller repeats it alone. */
export const STATUS_SEND_ALONE = 202;

/** Headers that a call may have. Its caller is that of the batch. */
export const BATCHED_HEADERS: readonly string[] = [
  'content-type',
  'if-match',
  'if-none-match',
  'idempotency-key',
  'kvorum-session',
  'kvorum-sequence',
  'kvorum-unanswered',
  'traceparent',
];

/** Value of such a header: printable ASCII, without the outer spaces that HTTP would remove. */
export const BATCHED_HEADER_VALUE = /^(?! )[ -~]{0,256}(?<! )$/u;

export interface BatchedCall {
  readonly method: string;
  /** Path and query. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | undefined;
  readonly encoding?: 'utf8' | 'base64' | undefined;
}

export interface BatchedAnswer {
  readonly status: number;
  readonly body: string;
  /** Seconds, as in the header `Retry-After`. */
  readonly retryAfter?: number;
}

/** Option of an acquisition in a batch. Agents pass it on. */
export interface UnlessInUse {
  /** If the name is in use, the member proposes nothing: ERR_LOCK_HELD with `details.isUntried`. */
  readonly unlessInUse?: boolean;
}

const OPERATIONS = [
  ['getKey', 'GET', /^\/v1\/kv\//u],
  ['putKey', 'PUT', /^\/v1\/kv\//u],
  ['deleteKey', 'DELETE', /^\/v1\/kv\//u],
  ['txn', 'POST', /^\/v1\/txn(?:\?|$)/u],
  ['acquireLock', 'POST', /^\/v1\/locks\/[^/?]+\/acquire(?:\?|$)/u],
  ['releaseLock', 'POST', /^\/v1\/locks\/[^/?]+\/release(?:\?|$)/u],
] as const;

export type BatchedOperation = (typeof OPERATIONS)[number][0];

/** Returns the id of the route, or null if a batch does not take the route. */
export function batchedOperation(method: string, path: string): BatchedOperation | null {
  return OPERATIONS.find((each) => each[1] === method && each[2].test(path))?.[0] ?? null;
}

/** A batch takes only calls that can be repeated alone without a second effect. */
export function isRepeatable(operation: BatchedOperation, headers: Readonly<Record<string, string>>): boolean {
  return (
    operation === 'getKey' || operation === 'releaseLock' || 'kvorum-session' in headers || 'idempotency-key' in headers
  );
}
