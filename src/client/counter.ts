/** Counters. */
import type { ClientContext } from './client-context.ts';
import type { CallOptions } from './options.ts';
import { CALL, checkCalls } from './calls/unknown-options.ts';
import { enclosingTransaction } from './transactions/enclosing-transaction.ts';

/** A counter: an integer that all clients can add to. A retried addition counts once. */
export class Counter {
  readonly name: string;
  readonly #context: ClientContext;

  constructor(context: ClientContext, name: string) {
    this.#context = context;
    this.name = name;
  }

  /**
   * Adds `delta`, a safe integer (default 1). Resolves with the new value. Rejects with
   * ERR_INVALID_ARGUMENT if the new value would not be a safe integer.
   */
  async add(delta = 1, options: CallOptions = {}): Promise<number> {
    enclosingTransaction.refuseWrite?.();
    const { value } = await this.#context.run('write', options, (transport, attempt) =>
      transport.call('counters', 'add', [this.name, delta], attempt),
    );
    return value;
  }

  /** Reads the value; 0 for a counter that does not exist. */
  async get(options: Omit<CallOptions, 'once'> = {}): Promise<number> {
    const { value } = await this.#context.run('read', options, (transport, attempt) =>
      transport.call('counters', 'get', [this.name], attempt),
    );
    return value;
  }

  /** Deletes the counter, so that its value is 0 again. Resolves with false if it did not exist. */
  async delete(options: CallOptions = {}): Promise<boolean> {
    const { deleted } = await this.#context.run('write', options, (transport, attempt) =>
      transport.call('counters', 'delete', [this.name], attempt),
    );
    return deleted;
  }
}

checkCalls(Counter.prototype, { add: [1, CALL], get: [0, CALL], delete: [0, CALL] });
