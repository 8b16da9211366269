/** PlaceCounts counts the places that each caller holds within a shared limit. */

export class PlaceCounts {
  total = 0;
  readonly #byCaller = new Map<string, number>();

  of(key: string): number {
    return this.#byCaller.get(key) ?? 0;
  }

  /** Counts a place, until the first call of the returned function. */
  hold(key: string): () => void {
    let isHeld = true;
    this.#add(key, 1);
    return () => {
      if (isHeld) this.#add(key, -1);
      isHeld = false;
    };
  }

  #add(key: string, change: number): void {
    const count = this.of(key) + change;
    this.total += change;
    if (count === 0) this.#byCaller.delete(key);
    else this.#byCaller.set(key, count);
  }
}
