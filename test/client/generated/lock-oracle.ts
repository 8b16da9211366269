/** Watches the functions that work under locks. It does not know the grants of the cluster. */

export interface Work {
  readonly who: string;
  readonly name: string;
  readonly token: number;
  /** Number of functions, this one included, that may work under the name. Readers: Infinity. */
  readonly permits: number;
}

export class LockOracle {
  readonly faults: string[] = [];
  readonly #working = new Set<Work>();
  readonly #tokens = new Set<string>();
  readonly #calls = new Set<{ readonly who: string }>();

  /** Records the start of a function. Returns the function that records its end. */
  begin(work: Work): () => void {
    const { who, name, token } = work;
    this.#working.add(work);
    const all = [...this.#working].filter((each) => each.name === name);
    if (all.some(({ permits }) => all.length > permits)) {
      this.faults.push(`too many at work under ${name}: ${all.map((each) => each.who).join(', ')}`);
    }
    if (this.#tokens.has(`${name} ${token}`)) this.faults.push(`${who} got a token of ${name} that was used before`);
    this.#tokens.add(`${name} ${token}`);
    return () => void this.#working.delete(work);
  }

  /** Records a call, which must settle. */
  async expectEnd<T>(who: string, promise: Promise<T>): Promise<T> {
    const call = { who };
    this.#calls.add(call);
    try {
      return await promise;
    } finally {
      this.#calls.delete(call);
    }
  }

  get openCalls(): readonly string[] {
    return [...this.#calls].map(({ who }) => who);
  }
}
