/**
 * Node's end of one connection: takes requests, makes the calls, and sends the answers of a turn
 * together.
 */
import { nextTick } from 'node:process';
import { needingLeader } from '../../api/needs-leader.ts';
import { budgetOf, type Budget } from '../../base/budget.ts';
import { invalid, KvorumError, messageOf } from '../../errors.ts';
import type { KvEntry } from '../../kv/types.ts';
import type { Tracer } from '../../base/tracing.ts';
import { TransientMap } from '../../base/transient-map.ts';
import { checkCount } from '../api/argument-checks.ts';
import { runInSpan } from '../platform/current-span.ts';
import type { PutOptions, ReadOptions, WriteOptions } from '../../api/kvorum-node.ts';
import * as args from './arguments.ts';
import { encodeEntry, encodeError, encodePrev } from './entries.ts';
import { METHODS, type Method, type RemoteTarget } from './methods.ts';
import {
  ANSWER,
  ANSWERS,
  decodeFrame,
  encodeFrame,
  FRAME_BYTES,
  isId,
  malformed,
  MAX_FRAME_BYTES,
  MAX_INFLIGHT,
  MAX_PART_CALLS,
  MAX_STREAMS,
  METHOD,
  REQUESTS,
  trimmed,
} from './protocol.ts';
import { CallClasses, classOf } from './call-classes.ts';
import { CallSpans } from './call-spans.ts';
import { ObservationStream, partGone, WatchStream, type Outlet, type ServedStream } from './streams.ts';

export interface SessionOptions {
  readonly node: RemoteTarget;
  /** Most unanswered calls of each class. Default 4,096. */
  readonly maxInflight?: number;
  /** Returns false if the queue is full and the frame was dropped. */
  send(parts: readonly Uint8Array[]): boolean;
  /** There is room for items of streams, which can wait. */
  room(): boolean;
  /** Called when an answer begins a new frame. */
  answering?(): void;
  /** Answers could not be sent, so the connection is useless. */
  overflow(): void;
  /** Runs `task` soon, when it is its turn among all streams. */
  later(task: () => void): void;
  /** Runs `task` after the current callback and all microtasks. Default: process.nextTick. */
  soon?(task: () => void): void;
  /** Returns the error for a refused request, else null. Default: no request is refused. */
  refusal?(method: number): KvorumError | null;
  /**
   * Called when the number of open calls has changed. Calls that wait for a lock, and streams, do
   * not count.
   */
  openCalls?(change: number): void;
  /** Default: nothing is traced. */
  readonly tracer?: Tracer | null;
  /** Methods for this kind of caller only: the owner of the node, or an agent. */
  readonly own?: ReadonlyMap<number, (a: readonly unknown[]) => Promise<unknown>>;
}

type Open<T> = { -readonly [K in keyof T]: T[K] };

/** States of a call that cannot be stopped. After a cancellation its answer is not sent. */
const RUNNING = Symbol('running');
const CANCELLED = Symbol('cancelled');

/** Approximate size of an answer without its values. */
const ANSWER_BYTES = 48;

/**
 * Answers that wait for room on the connection. Further requests get ERR_OVERLOADED, so that a
 * client that asks for more than it can take repeats them later.
 */
const MAX_BACKLOG_BYTES = 16 * 1024 * 1024;

export class Session implements Outlet {
  readonly #options: SessionOptions;
  readonly #node: RemoteTarget;
  readonly #calls = new TransientMap<number, typeof RUNNING | typeof CANCELLED | AbortController>();
  readonly #classes = new CallClasses();
  /** Results of calls that free something. They are sent even if the backlog is full. */
  readonly #freed = new WeakSet<object>();
  readonly #streams = new Map<number, ServedStream>();
  /** Null: nothing is traced. */
  readonly #spans: CallSpans | null;
  /** Answers of this turn. */
  #out: unknown[] = [];
  #outBytes = 0;
  #scheduled = false;
  #closed = false;
  /** Frames that wait for room, in order. */
  #backlog: (readonly Uint8Array[])[] = [];
  #backlogBytes = 0;
  readonly #flush = (): void => {
    this.#scheduled = false;
    this.#flushNow();
  };
  readonly #drain = (): void => {
    let frame = this.#backlog[0];
    while (frame !== undefined && this.#options.send(frame)) {
      this.#backlogBytes -= lengthOf(frame);
      this.#backlog.shift();
      frame = this.#backlog[0];
    }
    if (frame !== undefined) this.#options.later(this.#drain);
  };

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#node = options.node;
    this.#spans = options.tracer ? new CallSpans(options.tracer) : null;
  }

  get inflight(): number {
    return this.#calls.size;
  }

  get streams(): number {
    return this.#streams.size;
  }

  /** Throws for a malformed frame, and the connection is closed. */
  frame(bytes: Uint8Array): void {
    for (const request of decodeFrame(REQUESTS, bytes)) {
      if (!Array.isArray(request) || !isId(request[0])) throw malformed('request');
      this.#request(request[0], request as unknown[]);
    }
  }

  /** Running calls go on, without a receiver for their answers. */
  close(): void {
    this.#closed = true;
    this.#out = [];
    this.#backlog = [];
    for (const state of this.#calls.values()) if (state instanceof AbortController) state.abort(gone());
    for (const stream of this.#streams.values()) stream.close();
    let counted = 0;
    for (const state of this.#calls.values()) if (isCounted(state)) counted++;
    this.#options.openCalls?.(-counted);
    this.#spans?.close(gone());
    this.#calls.clear();
    this.#streams.clear();
  }

  /** Tells idle streams the current revision. */
  beat(): void {
    for (const stream of this.#streams.values()) stream.beat();
  }

  #request(id: number, request: unknown[]): void {
    // An earlier request of the frame may have closed the connection.
    if (this.#closed) return;
    const method = request[1];
    if (typeof method !== 'number') throw malformed('method');
    if (method === METHOD.cancel) return this.#cancel(id);
    if (method === METHOD.credit) return this.#credit(id, request);
    if (method === METHOD.trace) return this.#spans?.announce(request);
    if (this.#calls.has(id) || this.#streams.has(id)) throw malformed('an id that is in use');
    const callClass = classOf(method);
    const maxInflight = callClass === 'part' ? MAX_PART_CALLS : (this.#options.maxInflight ?? MAX_INFLIGHT);
    if (callClass !== 'stream' && this.#classes.count(callClass, this.#calls.size) >= maxInflight) {
      return this.#fail(id, new KvorumError('ERR_OVERLOADED', `${maxInflight} calls of this connection are open`));
    }
    const refused = callClass === 'part' ? null : (this.#options.refusal?.(method) ?? null);
    if (refused !== null) return this.#fail(id, refused);
    const span = this.#spans?.start(id, method) ?? null;
    try {
      if (span === null) this.#call(id, method, request);
      else {
        runInSpan(span, () => this.#call(id, method, request));
        // An observation is open, and its span says nothing about how long it lasts.
        if (!this.#calls.has(id)) this.#spans?.end(id, null);
      }
      if (callClass !== 'ordinary' && this.#calls.has(id)) this.#classes.add(id, callClass);
    } catch (error) {
      this.#end(id, error);
      this.#fail(id, error);
    }
  }

  #begin(id: number, state: typeof RUNNING | AbortController): void {
    this.#calls.set(id, state);
    if (isCounted(state)) this.#options.openCalls?.(1);
  }

  #end(id: number, error: unknown): void {
    const state = this.#calls.get(id);
    this.#calls.delete(id);
    this.#classes.delete(id);
    if (state !== undefined && isCounted(state)) this.#options.openCalls?.(-1);
    this.#spans?.end(id, error);
  }

  #call(id: number, method: number, a: readonly unknown[]): void {
    switch (method) {
      case METHOD.put:
        return this.#put(id, a);
      case METHOD.get:
        return this.#get(id, a);
      case METHOD.delete:
        return this.#delete(id, a);
      case METHOD.watch:
        return this.#watch(id, a);
      case METHOD.watchPart:
        return this.#watchPart(id, a);
      default:
    }
    const known = METHODS.get(method);
    if (known?.kind === 'streams') return this.#observe(id, known, a);
    if (known !== undefined) {
      const controller = known.kind === 'waits' ? new AbortController() : undefined;
      const answer = known.call(
        this.#node,
        a,
        2,
        controller ? { signal: controller.signal } : undefined,
      ) as Promise<unknown>;
      const encode = known.encode as ((answer: unknown) => unknown) | undefined;
      // Encoded before the call settles, so that the caller learns of an error in it.
      return this.#answer(id, encode === undefined ? answer : answer.then(encode), controller);
    }
    const own = this.#options.own?.get(method);
    if (own === undefined) throw invalid(`this node knows no method ${method}: it is older than who asks`);
    this.#answer(id, own(a));
  }

  // The three that are asked most, with fields in the order of how often they are there.

  #put(id: number, a: readonly unknown[]): void {
    const options: Open<PutOptions> = {};
    const [, , key, value, timeoutMs, contentType, once, lease, condition, prev] = a;
    if (contentType !== null && contentType !== undefined) options.contentType = args.contentType(contentType);
    if (lease !== null && lease !== undefined) options.lease = args.text(lease, 'lease');
    writeOptions(options, timeoutMs, once, condition, prev);
    this.#begin(id, RUNNING);
    this.#node.put(args.key(key), args.value(value), options).then(
      ({ revision, created, replayed, prev: before }) =>
        this.#done(id, [id, ANSWER.result, revision, created, replayed ?? null, encodePrev(before)], before),
      (error: unknown) => this.#failed(id, error),
    );
  }

  #get(id: number, a: readonly unknown[]): void {
    const options: Open<ReadOptions> = {};
    const [, , key, timeoutMs, revision, consistency, minRevision] = a;
    if (timeoutMs !== null && timeoutMs !== undefined) options.timeoutMs = args.number(timeoutMs, 'timeoutMs');
    if (revision !== null && revision !== undefined) options.revision = args.number(revision, 'revision');
    if (consistency !== null && consistency !== undefined) {
      options.consistency = args.consistency(consistency, 'consistency');
    }
    if (minRevision !== undefined) options.minRevision = args.number(minRevision, 'minRevision');
    this.#begin(id, RUNNING);
    this.#node.get(args.key(key), options).then(
      ({ revision: read, entry }) =>
        this.#done(id, [id, ANSWER.result, read, entry === null ? null : encodeEntry(entry)], entry),
      (error: unknown) => this.#failed(id, error),
    );
  }

  #delete(id: number, a: readonly unknown[]): void {
    const options: Open<WriteOptions> = {};
    const [, , key, timeoutMs, once, condition, prev] = a;
    writeOptions(options, timeoutMs, once, condition, prev);
    this.#begin(id, RUNNING);
    this.#node.delete(args.key(key), options).then(
      ({ revision, deleted, replayed, prev: before }) =>
        this.#done(id, [id, ANSWER.result, revision, deleted, replayed ?? null, encodePrev(before)], before),
      (error: unknown) => this.#failed(id, error),
    );
  }

  #answer(id: number, answer: Promise<unknown>, controller?: AbortController): void {
    this.#begin(id, controller ?? RUNNING);
    answer.then(
      (result) => {
        const sent = [id, ANSWER.result, result];
        if (this.#classes.isPriority(id)) this.#freed.add(sent);
        if (this.#settle(id)) this.push(sent, sizeOf(result));
      },
      (error: unknown) => this.#failed(id, error),
    );
  }

  #done(id: number, answer: unknown[], entry: KvEntry | null | undefined): void {
    if (!this.#settle(id)) return;
    const bytes = entry === null || entry === undefined ? 0 : entry.value.length + entry.key.length;
    this.push(trimmed(answer), ANSWER_BYTES + bytes);
  }

  #failed(id: number, error: unknown): void {
    if (this.#settle(id, error)) this.#fail(id, error);
  }

  /** Returns false if the answer has no receiver any more. */
  #settle(id: number, error: unknown = null): boolean {
    if (this.#closed) return false;
    const state = this.#calls.get(id);
    this.#end(id, error);
    return state !== CANCELLED && !(state instanceof AbortController && state.signal.aborted);
  }

  #cancel(id: number): void {
    const state = this.#calls.get(id);
    if (state instanceof AbortController) state.abort(gone());
    else if (state !== undefined) this.#calls.set(id, CANCELLED);
    this.#streams.get(id)?.close();
    this.#streams.delete(id);
  }

  // Streams.

  #credit(id: number, [, , batches, bytes]: readonly unknown[]): void {
    const stream = this.#streams.get(id);
    const credit = [batches ?? 0, bytes ?? 0];
    if (!credit.every((count) => Number.isSafeInteger(count) && (count as number) >= 0)) throw malformed('credit');
    stream?.grant(credit[0] as number, credit[1] as number);
  }

  #checkStreams(): void {
    if (this.#streams.size + this.#classes.count('stream', this.#calls.size) < MAX_STREAMS) return;
    throw new KvorumError('ERR_OVERLOADED', `${MAX_STREAMS} streams of this connection are open`);
  }

  #streamOptions(a: readonly unknown[]): object {
    return args.needsLeader(a) ? needingLeader({}) : {};
  }

  #watch(id: number, a: readonly unknown[]): void {
    this.#checkStreams();
    const batches = args.number(a[2], 'batches');
    const bytes = args.number(a[3], 'bytes');
    const { lazily = false, ...options } = args.options(a[4], args.WATCH_OPTIONS);
    const controller = new AbortController();
    this.#begin(id, controller);
    this.#node.watch({ ...options, ...this.#streamOptions(a), signal: controller.signal }).then(
      (watch) => {
        if (!this.#settle(id)) {
          watch.close();
          return;
        }
        const stream = new WatchStream(id, watch, this, lazily);
        this.#streams.set(id, stream);
        stream.grant(batches, bytes);
      },
      (error: unknown) => this.#failed(id, error),
    );
  }

  #watchPart(id: number, [, , streamId, revision, position]: readonly unknown[]): void {
    const stream = this.#streams.get(args.number(streamId, 'stream'));
    if (!(stream instanceof WatchStream)) throw partGone();
    const at = checkCount('position', args.number(position, 'position'));
    this.#answer(id, stream.readPart(args.number(revision, 'revision'), at));
  }

  #observe(id: number, { call, encode }: Method, a: readonly unknown[]): void {
    this.#checkStreams();
    const batches = args.number(a[2], 'batches');
    const items = call(this.#node, a, 3, this.#streamOptions(a)) as AsyncIterator<unknown> & { close(): void };
    const stream = new ObservationStream(id, items, this, encode as ((item: unknown) => Uint8Array) | undefined);
    this.#streams.set(id, stream);
    stream.grant(batches);
  }

  streamFailed(id: number, error: unknown): void {
    if (this.#streams.delete(id)) this.#fail(id, error);
  }

  streamEnded(id: number): void {
    if (this.#streams.delete(id)) this.push([id, ANSWER.end], ANSWER_BYTES);
  }

  // Answers.

  get budget(): Budget {
    return budgetOf(this.#node);
  }

  /** Bytes of the answers that the connection has not taken. */
  get unsentBytes(): number {
    return this.#outBytes + this.#backlogBytes;
  }

  get room(): boolean {
    return this.#backlog.length === 0 && this.#options.room();
  }

  later(task: () => void): void {
    this.#options.later(task);
  }

  #fail(id: number, thrown: unknown): void {
    const error = KvorumError.is(thrown)
      ? thrown
      : new KvorumError('ERR_INTERNAL', messageOf(thrown), {
          outcome: 'unknown',
        });
    this.push(trimmed([id, ANSWER.error, ...encodeError(error)]), ANSWER_BYTES + error.message.length);
  }

  /** Adds an answer to the frame of this turn. Returns its position. */
  push(answer: unknown[], bytes: number): number {
    if (this.#closed) return 0;
    if (this.#out.length > 0 && this.#outBytes + bytes > FRAME_BYTES) this.#flushNow();
    this.#outBytes += bytes;
    if (!this.#scheduled) {
      this.#scheduled = true;
      this.#options.answering?.();
      // process.nextTick runs after all microtasks, so the answers that one batch of entries
      // settles share a frame.
      if (this.#options.soon === undefined) nextTick(this.#flush);
      else this.#options.soon(this.#flush);
    }
    return this.#out.push(answer);
  }

  #flushNow(): void {
    const answers = this.#out;
    if (answers.length === 0) return;
    this.#out = [];
    this.#outBytes = 0;
    this.flushes++;
    this.#send(answers);
  }

  /** Number of frames so far. A position is valid within one frame only. */
  flushes = 0;

  #send(answers: unknown[]): void {
    if (this.#closed) return;
    const { revision, term } = this.#node.head();
    const parts = encodeFrame(ANSWERS, [revision, term, ...answers]);
    const length = lengthOf(parts);
    if (length <= MAX_FRAME_BYTES) {
      if (this.#backlog.length > 0 || !this.#options.send(parts)) this.#sendLater(parts, length, answers);
      return;
    }
    // Sizes are estimates.
    if (answers.length > 1) {
      const middle = answers.length >> 1;
      this.#send(answers.slice(0, middle));
      this.#send(answers.slice(middle));
      return;
    }
    this.#tooLarge((answers[0] as unknown[])[0], length);
  }

  #sendLater(parts: readonly Uint8Array[], length: number, answers: readonly unknown[]): void {
    const bytes = this.#backlogBytes + length;
    const isResult = (answer: unknown): boolean =>
      (answer as unknown[])[1] === ANSWER.result && !this.#freed.has(answer as unknown[]);
    if (bytes > MAX_BACKLOG_BYTES && answers.some(isResult)) {
      const others = answers.filter((answer) => !isResult(answer));
      if (others.length > 0) this.#send(others);
      const message = `${MAX_BACKLOG_BYTES} bytes of answers wait until this client takes them`;
      const error = new KvorumError('ERR_OVERLOADED', message, { outcome: 'unknown' });
      for (const [id] of answers.filter(isResult) as [number][]) this.#fail(id, error);
      return;
    }
    // Errors are small, and streams wait for room. A client that does not even read these is gone.
    if (bytes > 2 * MAX_BACKLOG_BYTES) return this.#options.overflow();
    this.#backlogBytes = bytes;
    if (this.#backlog.push(parts) === 1) this.#options.later(this.#drain);
  }

  /** The answer is too large, but the call has taken effect. */
  #tooLarge(of: unknown, length: number): void {
    const message = `an answer of ${length} bytes, ${MAX_FRAME_BYTES} are allowed`;
    const error = new KvorumError('ERR_TOO_LARGE', message, {
      outcome: 'unknown',
      details: { limit: MAX_FRAME_BYTES },
    });
    for (const id of Array.isArray(of) ? (of as number[]) : [of as number]) {
      this.#streams.get(id)?.close();
      this.#streams.delete(id);
      this.#fail(id, error);
    }
  }
}

function writeOptions(
  options: Open<WriteOptions>,
  timeoutMs: unknown,
  once: unknown,
  condition: unknown,
  prev: unknown,
): void {
  if (timeoutMs !== null && timeoutMs !== undefined) options.timeoutMs = args.number(timeoutMs, 'timeoutMs');
  if (once !== null && once !== undefined) options.once = args.once(once);
  if (condition !== null && condition !== undefined) options.condition = args.condition(condition);
  if (prev === true) options.prev = true;
}

function gone(): KvorumError {
  return new KvorumError('ERR_UNAVAILABLE', 'nobody waits for the answer any more', { outcome: 'unknown' });
}

function lengthOf(parts: readonly Uint8Array[]): number {
  let length = 0;
  for (const part of parts) length += part.length;
  return length;
}

function isCounted(state: typeof RUNNING | typeof CANCELLED | AbortController): boolean {
  return !(state instanceof AbortController);
}

/** Approximate size of a value. */
function sizeOf(value: unknown): number {
  if (typeof value === 'string' || value instanceof Uint8Array) return value.length + 5;
  if (typeof value !== 'object' || value === null) return 9;
  let bytes = 5;
  if (Array.isArray(value)) for (const item of value as unknown[]) bytes += sizeOf(item);
  // `Object.entries` would create an array for each field.
  else for (const name in value) bytes += name.length + sizeOf((value as Record<string, unknown>)[name]);
  return bytes;
}
