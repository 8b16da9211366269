/** Transactions of a service: `service.tx`, `run.tx` and those of event handlers. */
import { Backoff } from '../../base/backoff.ts';
import { sleep } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import { currentContext, type Trace } from '../calls/call-context.ts';
import { currentStep } from '../calls/open-requests.ts';
import { checkIsolation } from '../database/open-transaction.ts';
import type { BeginOptions, Database, IsolationOptions } from '../database/types.ts';
import { jsonText } from '../../base/stored-json.ts';
import { checkOptions, keyOfOnce, type OptionNames } from '../options.ts';
import type { EventType } from '../topic/topic.ts';
import type { KitContext } from '../types.ts';
import { doneKey, insertDone, storeResult, UNDATED, type DoneKey } from './done.ts';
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
   * The kit does not compare the requests: the same key with another body also gets the first
   * result. If clients may confuse their keys, add the user or a hash of the body to the key.
   *
   * A string and `{ key }` mean the same. Undefined: no protection. A repeated request takes effect
   * again.
   */
  readonly once?: string | readonly string[] | { readonly key: string } | undefined;
}

const OPTIONS: OptionNames<TransactionOptions> = { once: true, isolation: true };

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
    const key = keyOfOnce('tx', options.once);
    const begin = { isolation: options.isolation, isBackground: currentStep() !== null };
    // Later events must not overtake the events of this transaction.
    this.#batches?.close();
    if (key === undefined) return await this.#attempt(work, begin, null);
    return await this.#once(work, begin, doneKey(this.#context.service, 'tx', key));
  }

  /** Implements `RunTransaction`. */
  async run<T>(work: (tx: Transaction) => T | Promise<T>, { key, ...options }: RunTransactionOptions): Promise<T> {
    const begin = { ...options, isBackground: true };
    if (key === undefined) return await this.#attempt(work, begin, null);
    return await this.#once(work, begin, doneKey(this.#context.service, 'run', key));
  }

  /**
   * After a commit with an unknown outcome, repeats the transaction. If the first one was
   * committed, its row in kit_done contains the result.
   */
  async #once<T>(work: (tx: Transaction) => T | Promise<T>, begin: BeginOptions, key: DoneKey): Promise<T> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment);
    let unknown: KvorumError | null = null;
    let deadline = Infinity;
    for (;;) {
      try {
        return await this.#attempt(work, begin, key);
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

  async #attempt<T>(work: (tx: Transaction) => T | Promise<T>, begin: BeginOptions, key: DoneKey | null): Promise<T> {
    const { service, cell, environment, tracer } = this.#context;
    const trace: Trace = currentContext();
    const { dialect } = this.#database;
    let sent: readonly OutgoingRow[] = [];
    let outgoing: OutgoingTransaction | null = null;
    const result = await this.#database.transaction(async (sql) => {
      [sent, outgoing] = [[], null];
      const at = Math.floor(environment.wallNow());
      const doneAt = this.#isClockSet() ? at : UNDATED;
      const earlier = key === null ? null : await insertDone(sql, key, doneAt);
      if (earlier !== null) return earlier.result as T;
      const tx = new OutgoingTransaction(sql, { service, cell, dialect, at, trace, tracer });
      let value = await tx.call(work, this.#database);
      if (key !== null && value !== undefined) {
        const text = jsonText('the result of the transaction', value);
        await storeResult(sql, key, text);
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
