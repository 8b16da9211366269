/** ShardErrors makes one report of a failure that many shards of an instance have. */
import type { ClientEnvironment } from '../../base/environment.ts';
import { messageOf } from '../../errors.ts';

/** Time after which a failure that lasts is reported again. */
const REPEAT_MS = 60_000;

export class ShardErrors {
  readonly #environment: Pick<ClientEnvironment, 'now'>;
  /** By failure: time of its report, the oldest first. */
  readonly #reportedAt = new Map<string, number>();

  constructor(environment: Pick<ClientEnvironment, 'now'>) {
    this.#environment = environment;
  }

  /**
   * Returns false if this step has had the same error lately, in any shard. Numbers in the messages
   * may differ: they are those of shards, tokens and times.
   */
  isNew(step: string, error: unknown): boolean {
    const now = this.#environment.now();
    for (const [failure, at] of this.#reportedAt) {
      if (now - at < REPEAT_MS) break;
      this.#reportedAt.delete(failure);
    }
    const failure = `${step}: ${messageOf(error).replaceAll(/\d+/gu, '0')}`;
    if (this.#reportedAt.has(failure)) return false;
    this.#reportedAt.set(failure, now);
    return true;
  }
}
