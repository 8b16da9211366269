/** KeyTurns runs the calls for each key one after the other, for the option `oneAtATime`. */
import { Bulkhead } from '../../base/bulkhead.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';

/** Most calls that wait for one key. Further calls would hardly get their turn in time. */
const MAX_WAITING = 1000;

export class KeyTurns {
  readonly #environment: ClientEnvironment;
  readonly #timeoutMs: number;
  readonly #keys = new Map<string, { readonly turns: Bulkhead; calls: number }>();

  constructor(environment: ClientEnvironment, timeoutMs: number) {
    this.#environment = environment;
    this.#timeoutMs = timeoutMs;
  }

  /** Rejects with ERR_OVERLOADED or ERR_TIMEOUT if `call` does not get its turn. */
  async run<T>(key: string, call: () => Promise<T>): Promise<T> {
    const queue = this.#keys.getOrInsertComputed(key, () => ({ turns: new Bulkhead(key, 1, MAX_WAITING), calls: 0 }));
    const late = queue.calls++ === 0 ? null : new AbortController();
    const cancel = late && this.#environment.after(this.#timeoutMs, () => late.abort(this.#tooLate(key)));
    try {
      return await queue.turns.run(late && late.signal, call);
    } finally {
      cancel?.();
      if (--queue.calls === 0) this.#keys.delete(key);
    }
  }

  #tooLate(key: string): KvorumError {
    const cause = 'an earlier call still runs, or waits for this one';
    return new KvorumError(
      'ERR_TIMEOUT',
      `the key ${JSON.stringify(key)} was not free within ${this.#timeoutMs} ms: ${cause}`,
    );
  }
}
