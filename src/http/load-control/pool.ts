/**
 * Pool hands out a limited amount, such as slots or bytes, in the order of the requests for it.
 * Its queue is limited by the memory that the waiting requests hold.
 */

/** Request for an amount that is not free. */
export interface Demand {
  /** At most the capacity of the pool. */
  amount: number;
  /** Memory that the request holds while it waits, in bytes. */
  heldBytes: number;
  /** Ends the wait. If the demand is granted, its amount is taken already. */
  settle(isGranted: boolean): void;
}

export class Pool {
  readonly capacity: number;
  used = 0;
  /** Number of further demands that may be granted, whatever is free. */
  #allowance = Infinity;
  readonly #maxQueueBytes: number;
  readonly #wake: (pool: Pool) => void;
  readonly #queue = new Set<Demand>();
  #queueBytes = 0;

  /** `wake` must call `grantNext` later, until that returns false. */
  constructor(capacity: number, maxQueueBytes: number, wake: (pool: Pool) => void) {
    this.capacity = capacity;
    this.#maxQueueBytes = maxQueueBytes;
    this.#wake = wake;
  }

  get free(): number {
    return this.capacity - this.used;
  }

  get queueLength(): number {
    return this.#queue.size;
  }

  /** Takes an amount if it is free and no demand waits. */
  take(amount: number): boolean {
    return this.#queue.size === 0 && this.#takeIfFree(amount);
  }

  release(amount: number): void {
    this.used -= amount;
    this.#changed();
  }

  /** Limits the grants until the next call. */
  allow(count: number): void {
    this.#allowance = count;
    this.#changed();
  }

  /**
   * Appends a demand, or changes one that waits. Returns false if the queue has no room for it; the
   * demand is then as it was.
   */
  enqueue(demand: Demand, amount: number, heldBytes: number): boolean {
    const queueBytes = this.#queueBytes - demand.heldBytes + heldBytes;
    if (queueBytes > this.#maxQueueBytes) return false;
    const isSmaller = amount < demand.amount;
    this.#queueBytes = queueBytes;
    demand.amount = amount;
    demand.heldBytes = heldBytes;
    this.#queue.add(demand);
    if (isSmaller) this.#changed();
    return true;
  }

  withdraw(demand: Demand): void {
    this.#remove(demand);
    this.#changed();
  }

  /** Grants the oldest demand. Returns false if there is none, or it has to wait. */
  grantNext(): boolean {
    const [demand] = this.#queue;
    if (demand === undefined || !this.#takeIfFree(demand.amount)) return false;
    this.#remove(demand);
    demand.settle(true);
    return true;
  }

  refuseAll(): void {
    for (const demand of this.#queue) {
      this.#remove(demand);
      demand.settle(false);
    }
  }

  #takeIfFree(amount: number): boolean {
    if (amount > this.free || this.#allowance === 0) return false;
    this.#allowance--;
    this.used += amount;
    return true;
  }

  #remove(demand: Demand): void {
    if (this.#queue.delete(demand)) this.#queueBytes -= demand.heldBytes;
  }

  #changed(): void {
    if (this.#queue.size > 0) this.#wake(this);
  }
}
