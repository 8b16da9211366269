/**
 * Batcher sends the short calls of one turn of the event loop in one request to one endpoint
 * (ADR 0079). It takes only calls that are safe to repeat, so each of them can fall back to a
 * request of its own.
 *
 * Tracers, and wrappers of the global `fetch`, read the asynchronous context of a request. So a
 * call that goes alone is sent in the context of its caller, and a batch in that of no caller.
 */
import type { AsyncResource } from 'node:async_hooks';

import {
  BATCH_OFFER,
  BATCH_PATH,
  BATCHED_HEADER_VALUE,
  BATCHED_HEADERS,
  batchedOperation,
  isRepeatable,
  MAX_BATCH_BYTES,
  MAX_BATCH_CALLS,
  MAX_BATCHED_BYTES,
  STATUS_SEND_ALONE,
  TRACED_BATCHES,
  type BatchedAnswer,
  type BatchedCall,
  type BatchedOperation,
} from '../../api/batch.ts';
import { MIN_REVISION_HEADER } from '../../api/min-revision.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import type { Attempt } from './api.ts';
import { builtin, realImmediate } from './builtin.ts';
import { discard, type HttpAnswer, type SendRequest } from './http-link.ts';
import { isOfNode, type AnswerHead } from './node-answer.ts';
import { parseJson } from './wire-json.ts';

/** Time without batches after a batch has failed. It doubles until a batch succeeds. */
const FIRST_PAUSE_MS = 1000;
/** Longest pause, and the pause after a proxy has refused the route. */
const MAX_PAUSE_MS = 600_000;
/** Time for which the calls of a contended lock or a large value go alone at once. */
const ALONE_MS = 10_000;
const MAX_ALONE_TARGETS = 1024;

const EMPTY_BATCH = '{"calls":[]}';

const buffers = builtin('node:buffer');
const hooks = builtin('node:async_hooks');
const withoutCaller = hooks && new hooks.AsyncResource('KvorumBatch');

type HeaderFields = Readonly<Record<string, string>>;

interface Call {
  readonly operation: BatchedOperation;
  readonly path: string;
  /** Method, and path without the query. */
  readonly target: string;
  /** Calls of one lane can share a batch: they have one kind, and one token. */
  readonly lane: string;
  readonly init: RequestInit;
  readonly attempt: Attempt;
  readonly context: AsyncResource;
  readonly resolve: (answer: HttpAnswer | Promise<HttpAnswer>) => void;
  readonly reject: (error: unknown) => void;
}

export class Batcher {
  readonly #base: string;
  readonly #fetch: SendRequest;
  readonly #environment: ClientEnvironment;
  /** Calls of this turn, by their lanes. */
  readonly #lanes = new Map<string, Call[]>();
  /** Targets and lanes whose calls would be sent twice, with the end of that assumption. */
  readonly #aloneUntil = new Map<string, number>();
  /** Value of the last `BATCH_OFFER`; 0 for none. */
  #offer = 0;
  #pausedUntil = -Infinity;
  #pauseMs = FIRST_PAUSE_MS;

  constructor(base: string, fetch: SendRequest, environment: ClientEnvironment) {
    this.#base = base;
    this.#fetch = fetch;
    this.#environment = environment;
  }

  /** Resolves and rejects as a request of its own would. */
  send(path: string, init: RequestInit, attempt: Attempt): Promise<HttpAnswer> {
    const headers = init.headers as HeaderFields;
    const now = this.#environment.now();
    const isOffered = this.#offer >= ('traceparent' in headers ? TRACED_BATCHES : 1);
    const isOn = isOffered && now >= this.#pausedUntil && realImmediate !== undefined;
    const operation = isOn ? batchedOperation(init.method!, path) : null;
    if (operation === null || !isRepeatable(operation, headers)) return this.#sendAlone(path, init);
    const target = init.method! + path.slice(0, path.indexOf('?'));
    const lane = kindOf(operation, path, attempt) + (headers['authorization'] ?? '');
    if (now < (this.#aloneUntil.get(target) ?? now) || now < (this.#aloneUntil.get(lane) ?? now))
      return this.#sendAlone(path, init);
    return new Promise((resolve, reject) => {
      const context = new hooks!.AsyncResource('KvorumCall');
      const call = { operation, path, target, lane, init, attempt, context, resolve, reject };
      if (this.#lanes.get(lane)?.push(call) !== undefined) return;
      this.#lanes.set(lane, [call]);
      realImmediate!(() => withoutCaller!.runInAsyncScope(() => this.#flush(lane)));
    });
  }

  async #sendAlone(path: string, init: RequestInit): Promise<HttpAnswer> {
    const answer = await this.#fetch(this.#base + path, init);
    // With a wrong token, a batch would be refused as a whole.
    this.#offer = answer.status === 401 ? 0 : Number(answer.headers.get(BATCH_OFFER));
    return answer;
  }

  #leaveBatch({ path, init, context, resolve, reject }: Call): void {
    if (init.signal!.aborted) reject(init.signal!.reason);
    else resolve(context.runInAsyncScope(() => this.#sendAlone(path, init)));
  }

  #flush(lane: string): void {
    const all = this.#lanes.get(lane)!;
    this.#lanes.delete(lane);
    if (all.length === 1) return this.#leaveBatch(all[0]!);
    const contended = contendedLocks(all);
    let batch = new Map<Call, string>();
    let size = EMPTY_BATCH.length;
    for (const call of all) {
      const text = call.init.signal!.aborted || contended.has(call.target) ? null : textOf(call);
      if (text === null) {
        this.#leaveBatch(call);
        continue;
      }
      const bytes = buffers!.Buffer.byteLength(text) + 1;
      if (batch.size === MAX_BATCH_CALLS || size + bytes > MAX_BATCH_BYTES) {
        void this.#sendBatch(batch);
        [batch, size] = [new Map(), EMPTY_BATCH.length];
      }
      batch.set(call, text);
      size += bytes;
    }
    if (batch.size > 0) void this.#sendBatch(batch);
  }

  /** Settles the calls. Never rejects. */
  async #sendBatch(batch: ReadonlyMap<Call, string>): Promise<void> {
    const calls = [...batch.keys()];
    const first = calls[0]!;
    if (calls.length === 1) return this.#leaveBatch(first);
    const { authorization } = first.init.headers as HeaderFields;
    const headers = {
      accept: 'application/json',
      'content-type': 'application/json',
      ...(authorization !== undefined && { authorization }),
      // The header holds for all calls. Local reads have a lane of their own.
      ...(first.attempt.minRevision !== undefined && {
        [MIN_REVISION_HEADER]: String(Math.max(...calls.map(({ attempt }) => attempt.minRevision!))),
      }),
    };
    const timeoutMs = Math.max(...calls.map(({ attempt }) => attempt.timeoutMs));
    const query = `?${first.operation === 'releaseLock' ? 'priority=true&' : ''}timeout=${timeoutMs}`;
    const body = `{"calls":[${[...batch.values()].join()}]}`;
    try {
      const init = { ...first.init, method: 'POST', headers, body, signal: whenAllAbort(calls) };
      const answer = await this.#fetch(this.#base + BATCH_PATH + query, init);
      if (isOfNode(answer)) return this.#settle(calls, answer, await answer.text());
      discard(answer);
      this.#fallBack(calls, answer.status);
    } catch (error) {
      this.#pause();
      for (const call of calls) call.reject(error);
    }
  }

  #settle(calls: readonly Call[], head: AnswerHead, text: string): void {
    const { status, headers } = head;
    if (status === 401 || status === 429 || status === 503) {
      // The node refuses the caller or the load, so it would refuse each call too.
      if (status === 401) this.#offer = 0;
      for (const call of calls) call.resolve({ status, headers, body: null, text: () => Promise.resolve(text) });
      return;
    }
    const answers = parseJson(text)?.['answers'];
    if (!Array.isArray(answers) || answers.length !== calls.length || !answers.every(isAnswer)) {
      return this.#fallBack(calls, status);
    }
    this.#pauseMs = FIRST_PAUSE_MS;
    for (const [at, answer] of answers.entries()) {
      const call = calls[at]!;
      if (answer.status !== STATUS_SEND_ALONE) {
        call.resolve(httpAnswerOf(answer, head));
        continue;
      }
      // All transactions have the same target.
      if (call.operation !== 'txn') this.#leaveAlone(call.target);
      this.#repeat(call);
    }
    // For example, reads of many large values would each be sent twice.
    const repeated = answers.filter((answer) => answer.status === STATUS_SEND_ALONE).length;
    if (2 * repeated > calls.length) this.#leaveAlone(calls[0]!.lane);
  }

  #leaveAlone(name: string): void {
    if (this.#aloneUntil.size >= MAX_ALONE_TARGETS) this.#aloneUntil.clear();
    this.#aloneUntil.set(name, this.#environment.now() + ALONE_MS);
  }

  /** Handles an answer that is not that of a batch. A proxy may have passed the batch on before. */
  #fallBack(calls: readonly Call[], status: number): void {
    const isRefusal = status >= 300 && status < 500 && status !== 408 && status !== 429;
    if (isRefusal) this.#pausedUntil = this.#environment.now() + MAX_PAUSE_MS;
    else this.#pause();
    for (const call of calls) this.#repeat(call);
  }

  #repeat(call: Call): void {
    call.attempt.onResend?.();
    this.#leaveBatch(call);
  }

  /** A proxy may also refuse the route by closing the connection, so retries go alone. */
  #pause(): void {
    const now = this.#environment.now();
    if (now < this.#pausedUntil) return;
    this.#pausedUntil = now + this.#pauseMs;
    this.#pauseMs = Math.min(2 * this.#pauseMs, MAX_PAUSE_MS);
  }
}

/**
 * A batch takes as long as its slowest call. So a stale or local read shares none with a call that
 * needs the leader, a read none with a write, and a release none with a call that a busy node holds
 * back.
 */
function kindOf(operation: BatchedOperation, path: string, attempt: Attempt): string {
  if (attempt.minRevision !== undefined) return 'local';
  if (operation === 'getKey') return path.includes('consistency=stale') ? 'stale' : 'read';
  return operation === 'releaseLock' ? 'release' : 'write';
}

/** Returns the targets of the locks that several of these calls acquire. */
function contendedLocks(calls: readonly Call[]): ReadonlySet<string> {
  const [wanted, contended] = [new Set<string>(), new Set<string>()];
  for (const { operation, target } of calls) {
    if (operation === 'acquireLock') (wanted.has(target) ? contended : wanted).add(target);
  }
  return contended;
}

/** Returns the call as JSON, or null if a node would refuse the batch because of it. */
function textOf({ path, init }: Call): string | null {
  const { Buffer } = buffers!;
  const given = init.body as string | Uint8Array | undefined;
  if (path.length > MAX_BATCHED_BYTES || (given?.length ?? 0) > MAX_BATCHED_BYTES) return null;
  const isBytes = typeof given === 'object';
  const body = isBytes ? Buffer.from(given).toString('base64') : given?.toWellFormed();
  if (body !== undefined && Buffer.byteLength(body) > MAX_BATCHED_BYTES) return null;
  const headers: Record<string, string> = {};
  for (const name of BATCHED_HEADERS) {
    const value = (init.headers as HeaderFields)[name];
    if (value === undefined) continue;
    if (typeof value !== 'string' || !BATCHED_HEADER_VALUE.test(value)) return null;
    headers[name] = value;
  }
  const call: BatchedCall = { method: init.method!, path, headers, body, encoding: isBytes ? 'base64' : undefined };
  return JSON.stringify(call);
}

/** Rejects each call that is aborted, and returns a signal that aborts with the last of them. */
function whenAllAbort(calls: readonly Call[]): AbortSignal {
  const controller = new AbortController();
  let wanted = calls.length;
  for (const {
    init: { signal },
    reject,
  } of calls) {
    // The signal belongs to one attempt, so its listener ends with that attempt.
    signal!.addEventListener('abort', () => {
      reject(signal!.reason);
      if (--wanted === 0) controller.abort(signal!.reason);
    });
  }
  return controller.signal;
}

function isAnswer(answer: unknown): answer is BatchedAnswer {
  const { status, body } = (answer ?? {}) as Partial<BatchedAnswer>;
  return typeof status === 'number' && typeof body === 'string';
}

function httpAnswerOf({ status, body, retryAfter }: BatchedAnswer, batch: AnswerHead): HttpAnswer {
  const get = (name: string): string | null =>
    name === 'retry-after' ? (retryAfter?.toString() ?? null) : batch.headers.get(name);
  return { status, headers: { get }, body: null, text: () => Promise.resolve(body) };
}
