/** Batches the lease renewals of one node: one command renews all leases of a turn. */
import { Lookahead } from '../../machine/lookahead.ts';
import { typed, type RequestHandler } from './request-handler.ts';
import { TurnBatch } from './turn-batch.ts';

const MAX_BATCH = 4096;
const MAX_WAITING = 65_536;

export class Renewals {
  readonly #calls: RequestHandler;
  readonly #batch: TurnBatch<string, number | null>;
  /** Leases that would keep their whole command from being answered behind a long entry. */
  readonly #doubtful: TurnBatch<string, number | null>;

  constructor(calls: RequestHandler) {
    this.#calls = calls;
    this.#batch = batchOf(calls);
    this.#doubtful = batchOf(calls);
  }

  /**
   * Resolves with the TTL of the lease, or with null if the lease has ended. Rejects like any other
   * proposed write.
   */
  renew(id: string, timeoutMs: number): Promise<number | null> {
    const { machine } = this.#calls;
    // A follower often has not applied a grant yet, so a missing lease alone means little.
    const isDoubtful = machine.coordinator.leases.has(id) ? !new Lookahead(machine).lasts(id) : machine.isApplying;
    return (isDoubtful ? this.#doubtful : this.#batch).add(id, timeoutMs);
  }
}

function batchOf(calls: RequestHandler): TurnBatch<string, number | null> {
  return new TurnBatch({
    env: calls.env,
    what: 'renewals',
    maxBatch: MAX_BATCH,
    maxWaiting: MAX_WAITING,
    propose: async (ids, timeoutMs) => {
      // Several callers that renew the same lease share one renewal.
      const leases = [...new Set(ids)];
      const { ttlMs } = typed(await calls.propose({ type: 'leaseRenew', leases }, { timeoutMs }), 'renewed');
      const byLease = new Map(leases.map((id, at) => [id, ttlMs[at] ?? null]));
      return ids.map((id) => byLease.get(id) ?? null);
    },
  });
}
