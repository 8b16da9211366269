/**
 * SharedTransaction lets the handlers of consecutive events use one transaction, as long as each of
 * them behaves as if it had a transaction of its own: see
 * docs/adr/0052-end-a-transaction-with-the-handler-that-uses-it.md.
 */
import { hasEnded } from '../../database/open-transaction.ts';
import type { Database } from '../../database/types.ts';
import { OutgoingTransaction } from '../../tx/outgoing.ts';
import type { Transaction } from '../../tx/types.ts';

export class SharedTransaction {
  readonly #tx: Transaction;
  /** SQLite runs one transaction at a time, and has no `set local`. */
  readonly #keepsState: boolean;
  /** A handler may have left locks or settings in the transaction. */
  #hasState = false;
  /** A handler without the option `sharesTransaction` has left them. */
  #isReserved = false;

  constructor(tx: Transaction, database: Database | null) {
    this.#tx = tx;
    this.#keepsState = database?.dialect === 'postgres';
  }

  /** Whether a further handler may run. `isSharing`: it has the option `sharesTransaction`. */
  admits(isSharing: boolean): boolean {
    // A return to the savepoint of an earlier handler would undo the work of that handler.
    if (OutgoingTransaction.hasSavepoints(this.#tx)) return false;
    return !this.#hasState || (isSharing && !this.#isReserved);
  }

  /** Runs a handler. Its `tx` ends with it, so that a late statement reaches no other handler. */
  async lend(isSharing: boolean, handler: (tx: Transaction) => Promise<void>): Promise<void> {
    let isOpen = true;
    const open = (): Transaction => {
      if (!isOpen) throw hasEnded();
      return this.#tx;
    };
    const use = (): Transaction => {
      const tx = open();
      this.#hasState ||= this.#keepsState;
      this.#isReserved ||= this.#keepsState && !isSharing;
      return tx;
    };
    try {
      await handler({
        // The statements of an ORM do not pass here.
        get db() {
          return use().db;
        },
        query: (text, values) => (isOpen ? use().query(text, values) : Promise.reject(hasEnded())),
        publish: (event, data) => open().publish(event, data),
        start: (flow, id, input) => open().start(flow, id, input),
        send: (flow, id, message, data) => open().send(flow, id, message, data),
        invalidate: (cache, key) => open().invalidate(cache, key),
      });
    } finally {
      isOpen = false;
    }
  }
}
