/** LoopBooks has the effects of the payouts of `oneAtATime`, as a provider sees them. */
export class LoopBooks {
  readonly faults: string[] = [];
  /** Seller → ids in the order in which they were added. */
  readonly #added = new Map<string, string[]>();
  /** Seller → id of the payout that has begun, and has neither ended nor been undone. */
  readonly #open = new Map<string, string>();
  /** Seller → ids in the order of their first beginnings. */
  readonly #begun = new Map<string, string[]>();
  readonly #keys = new Set<string>();
  readonly #beginnings = new Map<string, number>();
  readonly #restarts = new Map<string, number>();
  readonly #cancelled = new Set<string>();
  /** Payouts that were cancelled in their queue, and have had no restart since. */
  readonly #prevented = new Set<string>();
  /** Payouts whose last restart has neither begun, nor been cancelled or lost. */
  readonly #awaited = new Set<string>();
  /** Number of restarts that were made while another payout of the seller was open. */
  contendedRestarts = 0;
  /** Number of accepted cancels of payouts that waited in their queue. */
  queuedCancels = 0;

  idsOf(seller: string): readonly string[] {
    return this.#added.get(seller) ?? [];
  }

  add(seller: string, id: string): void {
    if (!this.idsOf(seller).includes(id)) this.#added.set(seller, [...this.idsOf(seller), id]);
  }

  /** Called before the request: the run may begin before the answer. */
  restart(seller: string, id: string): void {
    this.#restarts.set(id, (this.#restarts.get(id) ?? 0) + 1);
    this.#awaited.add(id);
    this.#prevented.delete(id);
    if (this.#open.has(seller)) this.contendedRestarts++;
  }

  cancel(id: string): void {
    this.#cancelled.add(id);
    this.#awaited.delete(id);
  }

  /** Called when the cancel of a queued payout has been accepted. */
  cancelledInQueue(id: string): void {
    this.#prevented.add(id);
    this.queuedCancels++;
  }

  /** A restore loses the restarts that have not begun, and may lose `recentCancels`. */
  restore(recentCancels: Iterable<string>): void {
    for (const id of recentCancels) this.#prevented.delete(id);
    this.#awaited.clear();
  }

  /** Returns how often the payout has begun, each time with a new idempotency key. */
  begin(seller: string, id: string, key: string): number {
    const before = this.#beginnings.get(id) ?? 0;
    if (!this.#isNew(key)) return before;
    const open = this.#open.get(seller);
    if (open !== undefined) this.faults.push(`${id} has begun beside ${open}`);
    if (this.#prevented.has(id)) this.faults.push(`${id} has begun after its cancel in the queue`);
    if (before > (this.#restarts.get(id) ?? 0)) this.faults.push(`${id} has begun again without a restart`);
    if (!this.#restarts.has(id)) this.#begun.set(seller, [...(this.#begun.get(seller) ?? []), id]);
    this.#open.set(seller, id);
    this.#awaited.delete(id);
    this.#beginnings.set(id, before + 1);
    return before + 1;
  }

  end(seller: string, id: string, key: string): void {
    if (this.#isNew(key) && this.#open.get(seller) === id) this.#open.delete(seller);
  }

  /** Called when no payout is left. */
  judge(): void {
    for (const [seller, added] of this.#added) {
      const begun = this.#begun.get(seller) ?? [];
      const expected = added.filter((id) => begun.includes(id) || !this.#cancelled.has(id));
      if (String(begun) !== String(expected)) this.faults.push(`${String(added)} have begun as ${String(begun)}`);
    }
    for (const id of this.#open.values()) this.faults.push(`${id} has not ended`);
    for (const id of this.#awaited) this.faults.push(`the restart of ${id} has not begun`);
  }

  #isNew(key: string): boolean {
    return this.#keys.size < this.#keys.add(key).size;
  }
}
