/**
 * NumberSupport finds out whether the cluster can add to numbers, which needs feature level 9.
 *
 * It asks with a transaction that writes nothing. If a commit were the question, and its first
 * attempt got no response, then the refusal by the next node would leave its outcome unknown.
 */
import { KvorumError } from '../../errors.ts';
import type { Calls } from '../calls/caller.ts';

/** Time after which a cluster below the level is asked again, since the level may have risen. */
const ASK_AGAIN_MS = 60_000;

export class NumberSupport {
  readonly #caller: Calls;
  #isPresent = false;
  #absentUntil = -Infinity;
  #asking: Promise<void> | null = null;

  constructor(caller: Calls) {
    this.#caller = caller;
  }

  get isAbsent(): boolean {
    return this.#caller.environment.now() < this.#absentUntil;
  }

  /** Resolves with false if the answer is unknown. `key`: any key that the client may read. */
  async isPresent(key: string, timeoutMs: number): Promise<boolean> {
    if (!this.#isPresent && !this.isAbsent) {
      this.#asking ??= this.#ask(key).finally(() => (this.#asking = null));
      await this.#caller.waitFor(this.#asking, { timeoutMs });
    }
    return this.#isPresent;
  }

  /** A node has refused a commit for its feature level. The next commit asks again. */
  doubt(): void {
    this.#isPresent = false;
  }

  async #ask(key: string): Promise<void> {
    const request = { if: [{ key, target: 'number' }], then: [], else: [] } as const;
    try {
      await this.#caller.run('idempotent', {}, (transport, attempt) => transport.txn(request, attempt));
      this.#isPresent = true;
    } catch (error) {
      // The commit reads and writes instead, and meets any other obstacle itself.
      if (KvorumError.is(error, 'ERR_FEATURE_LEVEL')) this.#absentUntil = this.#caller.environment.now() + ASK_AGAIN_MS;
    }
  }
}
