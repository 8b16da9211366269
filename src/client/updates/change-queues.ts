/**
 * ChangeQueues lets the changes of each key take turns, and stores those that have waited in one
 * commit. It serves `client.update` and entities.
 *
 * Suppose that one item is in stock, and two buyers share a commit. The second change throws "sold
 * out", because it has seen the result of the first. If the commit then fails, that answer is
 * wrong. So no caller is answered, not even with its own error, until the store has confirmed the
 * value on which the answer rests.
 */
import { Backoff } from '../../base/backoff.ts';
import { sleep, type ClientEnvironment } from '../../base/environment.ts';
import { withOutcome } from '../../base/retry.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import {
  dropIfAborted,
  LARGE_BYTES,
  markTaken,
  MAX_CALLS,
  MAX_CALLS_OF_KEY,
  putBack,
  type SharingCall,
} from '../calls/sharing-call.ts';
import { decoded, encoded, type Codec } from '../codec.ts';
import { builtin } from '../transport/builtin.ts';
import type { Changes, NextValue, StoredValue, ValuePlace, WriteResult } from './change.ts';
import { changeJson } from './json-change.ts';
import { isJsonCodec } from './json-values.ts';

/** Limits on the work for one commit, during which no other key is served. */
const MAX_BATCH_CALLS = 1000;
const MAX_BATCH_BYTES = 2 * 2 ** 20;
const CONFLICT_BACKOFF = { baseMs: 5, maxMs: 100 };

export interface ChangeRequest {
  /** The key, for messages. */
  readonly key: string;
  readonly place: ValuePlace;
  readonly codec: Codec<unknown, never>;
  /** Null only reads. */
  readonly change: ((value: never) => unknown) | null;
  /** The option of `update`. */
  readonly replace?: boolean | undefined;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
}

type Answer = { readonly value: unknown } | { readonly error: unknown };

interface Call extends ChangeRequest, SharingCall {
  /** The change as the user has given it. */
  readonly original: ChangeRequest['change'];
  readonly deadline: number;
  /** Settles the call and takes it out of its queue. Only the first answer counts. */
  answer(answer: Answer): void;
}

export class ChangeQueues {
  readonly #environment: ClientEnvironment;
  readonly #queues = new Map<string, Set<Call>>();
  #count = 0;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /** Queues a request behind the others of this name, and resolves with its value. */
  async run(name: string, request: ChangeRequest): Promise<unknown> {
    const { key, signal, timeoutMs } = request;
    signal?.throwIfAborted();
    const queue = this.#queues.get(name) ?? new Set<Call>();
    if (queue.size >= MAX_CALLS_OF_KEY || this.#count >= MAX_CALLS) {
      const waiting = `${this.#count} updates are waiting, ${queue.size} of them for ${JSON.stringify(key)}`;
      throw new KvorumError('ERR_OVERLOADED', `${waiting}: try again later`);
    }
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const call: Call = {
      ...request,
      change: inContextOfCaller(request.change),
      original: request.change,
      deadline: this.#environment.now() + timeoutMs,
      phase: 'pending',
      answer: (answer) => {
        if (!queue.delete(call)) return;
        call.phase = 'answered';
        this.#count--;
        cancel();
        signal?.removeEventListener('abort', onAbort);
        if ('value' in answer) resolve(answer.value);
        else reject(answer.error);
      },
    };
    const onAbort = (): void => dropIfAborted(call);
    const cancel = this.#environment.after(timeoutMs, () => call.answer({ error: tooLate(call) }));
    signal?.addEventListener('abort', onAbort);
    queue.add(call);
    this.#count++;
    if (!this.#queues.has(name)) void this.#drain(name, queue);
    return await promise;
  }

  /** Never rejects. */
  async #drain(name: string, queue: Set<Call>): Promise<void> {
    this.#queues.set(name, queue);
    // Callers that the last commit has answered return together, and should share the next one.
    await Promise.resolve();
    let limit = MAX_BATCH_CALLS;
    while (queue.size > 0) {
      const refused = await this.#commitNext(queue, limit);
      // Halving finds the change whose value the store refuses, and fails no other.
      limit = refused > 1 ? refused >> 1 : Math.min(MAX_BATCH_CALLS, limit * 2);
    }
    this.#queues.delete(name);
  }

  /** Answers the first calls. Resolves with their number if the store has refused them together. */
  async #commitNext(queue: Set<Call>, limit: number): Promise<number> {
    const [first] = queue as unknown as [Call];
    const backoff = new Backoff(this.#environment, CONFLICT_BACKOFF);
    let calls: Call[] = [];
    let answers = new Map<Call, Answer>();
    const changes: Changes = {
      apply: async (stored) => {
        let next: NextValue | null;
        ({ answers, next } = await applyAll(batchOf(queue, first, limit), queue, stored));
        calls = [...answers.keys()];
        return calls.length === 0 ? undefined : next;
      },
      timeoutMs: () => this.#timeOf(calls),
    };
    try {
      let guess: StoredValue | null = null;
      for (let conflicts = 1; ; conflicts++) {
        const early = (calls = batchOf(queue, first, limit));
        if (early.length === 0) return 0;
        answers.clear();
        const result: WriteResult = await (first.change === null
          ? readFor(changes, first)
          : first.place.write(changes, guess));
        if ('written' in result || 'confirmed' in result || 'read' in result) {
          // A call that came during a read may have followed a write that the read has missed.
          const answered = new Set('read' in result ? early : calls);
          for (const [call, answer] of answers) {
            if (answered.has(call)) call.answer(answer);
            else putBack(call);
          }
          return 0;
        }
        if ('refusal' in result && calls.length === 1) throw result.refusal;
        for (const call of calls) putBack(call);
        if ('refusal' in result) return calls.length;
        guess = result.conflict;
        // The value is stale after a pause. The conflict that follows brings a fresh one.
        if (conflicts % 2 === 0) await sleep(this.#environment, backoff.next());
      }
    } catch (error) {
      const withoutEffect = KvorumError.is(error) ? withOutcome(error, 'none') : error;
      for (const call of calls) call.answer({ error: 'value' in (answers.get(call) ?? {}) ? error : withoutEffect });
    }
    return 0;
  }

  /** A shared request lasts as long as its most patient caller. */
  #timeOf(calls: readonly Call[]): number {
    return Math.max(1, Math.max(...calls.map(({ deadline }) => deadline)) - this.#environment.now());
  }
}

async function readFor(changes: Changes, { place }: Call): Promise<WriteResult> {
  const read = await place.read(changes.timeoutMs());
  await changes.apply(read);
  return { read };
}

const hooks = builtin('node:async_hooks');

/** Otherwise a change would find the user of the first request in an `AsyncLocalStorage`. */
function inContextOfCaller(change: ChangeRequest['change']): ChangeRequest['change'] {
  if (change === null || hooks === undefined) return change;
  const resource = new hooks.AsyncResource('KvorumChange');
  return (value) => resource.runInAsyncScope(() => change(value));
}

/** Returns the calls at the head of the queue that can share a request with `first`. */
function batchOf(queue: ReadonlySet<Call>, first: Call, limit: number): Call[] {
  const calls: Call[] = [];
  for (const call of queue) {
    const isAlike = call.place.store === first.place.store && (first.change !== null || call.change === null);
    if (!isAlike || calls.length === limit) break;
    calls.push(call);
  }
  return calls;
}

/** Calls the changes in turn. `next` is null if none has a result. */
async function applyAll(
  calls: readonly Call[],
  queue: ReadonlySet<Call>,
  stored: StoredValue,
): Promise<{ answers: Map<Call, Answer>; next: NextValue | null }> {
  const answers = new Map<Call, Answer>();
  let next: NextValue | null = null;
  let isChanged = false;
  let handledBytes = 0;
  for (const call of calls) {
    if (handledBytes > MAX_BATCH_BYTES) break;
    const before: StoredValue = next ?? stored;
    const size = before.bytes?.length ?? 0;
    const { answer, bytes } = await apply(call, before.bytes);
    // The call has been aborted or has timed out, with the outcome `none`.
    if (!queue.has(call)) continue;
    if (bytes !== undefined) {
      if (next !== null && size >= LARGE_BYTES && (bytes?.length ?? 0) < size) break;
      isChanged ||= call.replace === true || !isEqual(bytes, before.bytes);
      next = { bytes, contentType: call.codec.contentType, lease: bytes && before.lease, isChanged };
    }
    markTaken(call);
    answers.set(call, answer);
    handledBytes += size;
  }
  return { answers, next };
}

async function apply(
  { change, codec, key, replace, original }: Call,
  before: Uint8Array | null,
): Promise<{ readonly answer: Answer; readonly bytes?: Uint8Array | null }> {
  try {
    const value = await copyOf(codec, before, key);
    if (change === null) return { answer: { value } };
    const checked = (given: unknown): unknown => checkResult(change(given as never));
    const bytes = await (isJsonCodec(codec)
      ? changeJson({ key, codec, change: checked, replace, original }, before, value)
      : bytesOf(codec, checked(value)));
    return { answer: { value: await copyOf(codec, bytes, key) }, bytes };
  } catch (error) {
    return { answer: { error } };
  }
}

async function bytesOf(codec: Codec<unknown, never>, result: unknown): Promise<Uint8Array | null> {
  return result === null ? null : ((await encoded(codec, result as never)) as Uint8Array);
}

function isEqual(one: Uint8Array | null, other: Uint8Array | null): boolean {
  return one?.length === other?.length && (one?.every((byte, at) => byte === other![at]) ?? true);
}

/** Decodes a value that its receiver may change. A codec may return the very bytes that it gets. */
export async function copyOf(codec: Codec<unknown, never>, bytes: Uint8Array | null, key: string): Promise<unknown> {
  return bytes && (await decoded(codec, new Uint8Array(bytes), key));
}

function checkResult(result: unknown): unknown {
  if (result === undefined) throw invalidOption('change', 'must return the next value, or null to delete it');
  // JSON would store it as null.
  if (typeof result === 'number' && !Number.isFinite(result)) throw invalidOption('change', `has returned ${result}`);
  if (typeof (result as PromiseLike<unknown> | null)?.then !== 'function') return result;
  // The caller gets the error below in place of that of the promise.
  if (result instanceof Promise) result.catch(() => undefined);
  throw invalidOption('change', 'must be synchronous, since it may run again: await before or after the update');
}

function tooLate({ key, timeoutMs, phase, change }: Call): KvorumError {
  const outcome = phase === 'taken' && change !== null ? 'unknown' : 'none';
  const what = `the ${change === null ? 'read' : 'update'} of ${JSON.stringify(key)}`;
  return new KvorumError('ERR_TIMEOUT', `${what} has not ended within ${timeoutMs} ms`, { outcome });
}
