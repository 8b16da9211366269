/** Timeline keeps the calls of a run, for the report and to decide whether the run counts. */

export type Ending = 'ok' | 'fail' | 'unknown';

/** Times are in ms since the start of the load. */
export interface Call {
  readonly startMs: number;
  readonly endMs: number;
  /** Null if the duration of the operation is no latency, for example that of a watch. */
  readonly latencyMs: number | null;
  readonly ending: Ending;
  /** Node or instance that was called; null if the client chose among several. */
  readonly target: string | null;
}

/** Numbers of the operations that ended in one second. */
export type Second = Readonly<Record<Ending, number>>;

export class Timeline {
  readonly calls: Call[] = [];
  readonly errors = new Map<string, number>();
  readonly #seconds: Record<Ending, number>[] = [];

  add(call: Call): void {
    const second = Math.max(0, Math.floor(call.endMs / 1000));
    while (this.#seconds.length <= second) this.#seconds.push({ ok: 0, fail: 0, unknown: 0 });
    this.#seconds[second]![call.ending]++;
    this.calls.push(call);
  }

  countError(error: string): void {
    this.errors.set(error, (this.errors.get(error) ?? 0) + 1);
  }

  seconds(): Second[] {
    return this.#seconds.map((second) => ({ ...second }));
  }

  total(ending: Ending): number {
    return this.#seconds.reduce((sum, second) => sum + second[ending], 0);
  }
}
