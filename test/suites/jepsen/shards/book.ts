/**
 * Orders of one ownership in memory. Each write stores a balance that follows from the last one
 * that this owner has read or written. So a write of another owner in between would be overwritten,
 * and the log would show it.
 */
import { UncertainWrite, type OrderStore, type ShardHolder } from './order-store.ts';

interface Order {
  readonly name: string;
  /** Null after a write whose outcome is unknown. */
  balance: number | null;
  /** End of the last write. Writes to one order come one after the other. */
  last: Promise<unknown>;
}

export class Book {
  /** Only its token, which the fence checks. */
  readonly owner: ShardHolder;
  readonly #store: OrderStore;
  readonly #orders: ReadonlyMap<string, Order>;

  #turn = 0;

  private constructor(owner: ShardHolder, store: OrderStore, balances: ReadonlyMap<string, number>) {
    this.owner = owner;
    this.#store = store;
    this.#orders = new Map(
      Array.from(balances, ([name, balance]) => [name, { name, balance, last: Promise.resolve() }]),
    );
  }

  /** The owner must have claimed the fence. */
  static async load(owner: ShardHolder, store: OrderStore): Promise<Book> {
    return new Book(owner, store, await store.load(owner.number));
  }

  /** Name of each order in turn, null if there is none. */
  next(): string | null {
    return [...this.#orders.keys()][this.#turn++ % this.#orders.size] ?? null;
  }

  /**
   * Adds an amount to the balance of an order, and returns the new balance. `call`: id of the call
   * that wants it.
   */
  add(holder: ShardHolder, name: string, amount: number, call: string | null): Promise<number> {
    const order = this.#orders.get(name);
    if (order === undefined) throw new Error(`order ${name} is not in the book of shard ${holder.number}`);
    const written = order.last.then(async () => await this.#write(holder, order, amount, call));
    order.last = written.catch(() => undefined);
    return written;
  }

  async #write(holder: ShardHolder, order: Order, amount: number, call: string | null): Promise<number> {
    const { name } = order;
    const store = this.#store;
    const balance = (order.balance ?? (await store.reload(name))) + amount;
    order.balance = null;
    try {
      await store.write(holder, { name, amount, balance, call });
    } catch (error) {
      if (!(error instanceof UncertainWrite)) order.balance = balance - amount;
      throw error;
    }
    order.balance = balance;
    return balance;
  }
}
