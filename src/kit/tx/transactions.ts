/** Transactions of a service: `service.tx`, `run.tx` and those of event handlers. */
import { Backoff } from '../../base/backoff.ts';
import { sleep } from '../../base/environment.ts';
import { hashOf, resultOf } from '../../client/transactions/once-record.ts';
import { KvorumError } from '../../errors.ts';
import { currentContext, type Trace } from '../calls/call-context.ts';
import { currentStep } from '../calls/attempt-calls.ts';
import { checkIsolation } from '../database/open-transaction.ts';
import type { BeginOptions, Database, IsolationOptions, Sql } from '../database/types.ts';
import { jsonText } from '../../base/stored-json.ts';
import { checkOptions, keyOfOnce, type OptionNames } from '../options.ts';
import type { EventType } from '../topic/topic.ts';
import type { KitContext } from '../types.ts';
import { doneKey, findDone, insertDone, storeResult, UNDATED, type DoneKey } from './done.ts';
import { EventBatches } from './event-batches.ts';
import { OutgoingTransaction, type OnOutgoing, type OutgoingRow } from './outgoing.ts';
import type { RunTransactionOptions, Transaction } from './types.ts';

/** Options of `service.tx`. */
export interface TransactionOptions extends IsolationOptions {
  /**
   * Idempotency key, for example the header `Idempotency-Key` of the request. The transaction takes
   * effect once for each key of the service, within 30 days. A repetition waits for the first
   * transaction and returns its stored result.
   *
   * If clients choose the keys, put the user into the key, and pass the body as `request`, which
   * must be JSON. A repetition with another `request` then rejects with ERR_IDEMPOTENCY_MISMATCH.
   * Unless both calls have a `request`, the same key gets the first result.
   *
   * A string and `{ key }` mean the same. Undefined: no protection. A repeated request takes effect
   * again.
   */
  readonly once?: string | readonly string[] | { readonly key: string; readonly request?: unknown } | undefined;
}

const OPTIONS: OptionNames<TransactionOptions> = { once: true, isolation: true };
export const ONCE_OF_TX = { key: true, request: true } as const;

interface Once {
  readonly done: DoneKey;
  /** Row for the hash of `once.request`. The row `done` has room only for the result. */
  readonly request?: { readonly row: DoneKey; readonly key: string; readonly hash: string } | undefined;
}

/** Time for which a transaction with a key is repeated after a commit with an unknown outcome. */
const OUTCOME_TIMEOUT_MS = 10_000;

export class Transactions {
  /** Time of the last commit, by `environment.now()`. */
  committedAt = -Infinity;
  readonly #context: KitContext;
  readonly #onOutgoing: OnOutgoing;
  readonly #isClockSet: () => boolean;
  /** Null before the first event that is published alone. */
  #batches: EventBatches | null = null;

  /**
   * `onOutgoing` is called when a transaction has added rows to the outbox: after its commit, or on
   * SQLite before it, where later transactions of the process see the rows. `isClockSet`: whether
   * the cluster has reported its time.
   */
  constructor(context: KitContext, onOutgoing: OnOutgoing, isClockSet = (): boolean => true) {
    this.#isClockSet = isClockSet;
    this.#context = context;
    this.#onOutgoing = onOutgoing;
  }

  /** Implements `Service.publish`. */
  async publish<Input>(event: EventType<Input, unknown>, data: NoInfer<Input>): Promise<void> {
    this.#batches ??= new EventBatches(this.#context, this.#database, this.#onOutgoing);
    await this.#batches.publish(event, data);
  }

  /** Implements `Service.tx`. */
  async tx<T>(work: (tx: Transaction) => T | Promise<T>, options: TransactionOptions = {}): Promise<T> {
    checkOptions('tx', options, OPTIONS);
    checkIsolation(options);
    const key = keyOfOnce('tx', options.once, ONCE_OF_TX);
    const begin = { isolation: options.isolation, isBackground: currentStep() !== null };
    // Later events must not overtake the events of this transaction.
    this.#batches?.close();
    if (key === undefined) return await this.#attempt(work, begin, null);
    const { service } = this.#context;
    const { request: body } = options.once as { readonly request?: unknown };
    const request = body === undefined ? undefined : { row: doneKey(service, 'request', key), key, hash: hashOf(body) };
    return await this.#once(work, begin, { done: doneKey(service, 'tx', key), request });
  }

  /** Implements `RunTransaction`. */
  async run<T>(work: (tx: Transaction) => T | Promise<T>, { key, ...options }: RunTransactionOptions): Promise<T> {
    const begin = { ...options, isBackground: true };
    if (key === undefined) return await this.#attempt(work, begin, null);
    return await this.#once(work, begin, { done: doneKey(this.#context.service, 'run', key) });
  }

  /**
   * After a commit with an unknown outcome, repeats the transaction. If the first one was
   * committed, its row in kit_done contains the result.
   */
  async #once<T>(work: (tx: Transaction) => T | Promise<T>, begin: BeginOptions, once: Once): Promise<T> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment);
    let unknown: KvorumError | null = null;
    let deadline = Infinity;
    for (;;) {
      try {
        return await this.#attempt(work, begin, once);
      } catch (error) {
        if (KvorumError.is(error) && error.outcome === 'unknown') {
          if (unknown === null) deadline = environment.now() + OUTCOME_TIMEOUT_MS;
          unknown = error;
        } else if (unknown === null || !this.#database.isUnavailable(error)) {
          throw error;
        }
        if (environment.now() >= deadline) throw unknown;
      }
      await sleep(environment, backoff.next());
    }
  }

  async #attempt<T>(work: (tx: Transaction) => T | Promise<T>, begin: BeginOptions, once: Once | null): Promise<T> {
    const { service, cell, environment, tracer, clusterTime } = this.#context;
    const trace: Trace = currentContext();
    const { dialect } = this.#database;
    let sent: readonly OutgoingRow[] = [];
    let outgoing: OutgoingTransaction | null = null;
    const result = await this.#database.transaction(async (sql) => {
      [sent, outgoing] = [[], null];
      const at = Math.floor(environment.wallNow());
      const time = clusterTime === undefined ? at : clusterTime();
      const acceptedAt = time === null ? undefined : Math.floor(time);
      const doneAt = this.#isClockSet() ? at : UNDATED;
      const earlier = once === null ? null : await insertOnce(sql, once, doneAt);
      if (earlier !== null) return earlier.result as T;
      const { hasCustomCodec } = this.#context;
      const tx = new OutgoingTransaction(sql, {
        service,
        cell,
        dialect,
        at,
        acceptedAt,
        trace,
        tracer,
        hasCustomCodec,
      });
      let value = await tx.call(work, this.#database);
      if (once !== null && value !== undefined) {
        const text = jsonText('the result of the transaction', value);
        await storeResult(sql, once.done, text);
        // The first caller gets the same value as all later ones.
        value = JSON.parse(text) as Awaited<T>;
      }
      sent = await tx.write();
      outgoing = tx;
      // On SQLite, the relay can give positions to the rows in the same commit.
      if (sent.length > 0 && dialect === 'sqlite') this.#onOutgoing(sent);
      return value;
    }, begin);
    this.committedAt = environment.now();
    (outgoing as OutgoingTransaction | null)?.committed();
    if (sent.length > 0 && dialect !== 'sqlite') this.#onOutgoing(sent);
    return result;
  }

  get #database(): Database {
    const { database, service } = this.#context;
    if (database !== null) return database;
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      `the service ${JSON.stringify(service)} has no database: pass the option \`db\``,
    );
  }
}

/** Like `insertDone`. Throws ERR_IDEMPOTENCY_MISMATCH if the key belongs to another request. */
async function insertOnce(sql: Sql, { done, request }: Once, at: number): Promise<{ readonly result: unknown } | null> {
  const earlier = await insertDone(sql, done, at);
  if (request === undefined) return earlier;
  const { row, key, hash } = request;
  if (earlier === null) {
    await insertDone(sql, row, at);
    await storeResult(sql, row, JSON.stringify(hash));
    return null;
  }
  const first = ((await findDone(sql, row))?.result ?? hash) as string;
  return { result: resultOf({ key, request: hash }, { ...earlier, request: first }) };
}
