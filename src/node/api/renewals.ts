/**
 * Renewals merges the lease renewals of one node into few commands.
 *
 * The renewals of one turn always share a command. But 5,000 clients that each renew every 5 s
 * arrive one by one, and a log entry costs several times as much as a renewal in it. So while many
 * renewals arrive, a renewal with `canWait` waits up to 200 ms for others.
 *
 * A renewal waits only if its caller permits that. If a caller renews 200 leases one after the
 * other, the waits would add up to 40 s, and a short lease among them would expire.
 *
 * The measure of many is the number of renewals that were recently pending at the same time. A
 * command leaves as soon as it has that many renewals, because no more are likely to come.
 */
import { maxLeaseHeldMs } from '../../api/call-timing.ts';
import { Lookahead } from '../../machine/lookahead.ts';
import { typed } from './command-results.ts';
import type { Lessor } from './lessor.ts';
import type { RequestHandler } from './request-handler.ts';
import { TurnBatch } from './turn-batch.ts';

const MAX_BATCH = 4096;
const MAX_WAITING = 65_536;
/** Number of renewals that must have been pending at the same time before any renewal waits. */
const MANY = 8;
/** A peak of pending renewals counts in its period and the next. A period covers two waits. */
const PEAK_PERIOD_MS = 400;

export class Renewals {
  readonly #calls: RequestHandler;
  readonly #lessor: Lessor;
  readonly #batch: TurnBatch<string, number | null>;
  /** Leases that would keep their whole command from being answered behind a long entry. */
  readonly #doubtful: TurnBatch<string, number | null>;
  /** Most renewals that were pending at the same time, in a period and in the period before it. */
  #peak = { period: 0, current: 0, previous: 0 };

  constructor(calls: RequestHandler, lessor: Lessor) {
    this.#calls = calls;
    this.#lessor = lessor;
    this.#batch = batchOf(calls);
    this.#doubtful = batchOf(calls);
  }

  /**
   * Resolves with the TTL of the lease, or with null if the lease has ended. Rejects like any other
   * proposed write.
   */
  async renew(id: string, timeoutMs: number, canWait = false): Promise<number | null> {
    const { machine, env } = this.#calls;
    const now = env.now();
    // A follower often has not applied a grant yet, so a missing lease alone means little.
    const isDoubtful = machine.coordinator.leases.has(id) ? !new Lookahead(machine).lasts(id) : machine.isApplying;
    const peak = this.#countArrival(now);
    const expectsMore = canWait && peak >= MANY && this.#batch.gathered + 1 < peak;
    const ttlMs = await (isDoubtful
      ? this.#doubtful.add(id, timeoutMs)
      : this.#batch.add(id, timeoutMs, expectsMore ? this.#waitMs(id, timeoutMs, now) : 0));
    if (ttlMs !== null) this.#lessor.renewed(id, now);
    return ttlMs;
  }

  /** Called before the revocation of a lease, which must not overtake a waiting renewal. */
  hurry(id: string): void {
    this.#batch.hurry(id);
  }

  /** Returns the most renewals that were recently pending at the same time, with the new one. */
  #countArrival(now: number): number {
    const period = Math.floor(now / PEAK_PERIOD_MS);
    if (period !== this.#peak.period) {
      this.#peak = { period, current: 0, previous: period === this.#peak.period + 1 ? this.#peak.current : 0 };
    }
    this.#peak.current = Math.max(this.#peak.current, this.#batch.waiting + 1);
    return Math.max(this.#peak.current, this.#peak.previous);
  }

  /** Milliseconds that a renewal can wait. None unless half of the TTL is certain to be left. */
  #waitMs(id: string, timeoutMs: number, now: number): number {
    const ttlMs = this.#calls.machine.coordinator.leases.recordOf(id)?.ttlMs ?? 0;
    const ageMs = this.#lessor.maxAgeMs(id, now);
    if (ageMs > ttlMs / 2) return 0;
    return maxLeaseHeldMs(ttlMs, timeoutMs);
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
