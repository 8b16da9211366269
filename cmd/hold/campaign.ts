/** Campaigns of `kvorum elect`: the first one, and those after a loss of the leadership. */
import { setTimeout as delay } from 'node:timers/promises';

import { isTransient } from '../../src/base/retry.ts';
import type { CampaignOptions, Client, Term } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';

/** Pause after a failed campaign, which has already retried for `--timeout`. */
const PAUSE_MS = 500;

/**
 * Returns a function that campaigns. It rejects if no node answers, so that a wrong endpoint is
 * noticed. Once this process has led, it campaigns again instead, until `waitMs` is over: an outage
 * that ends the leadership also fails the next campaign.
 */
export function campaigner(
  election: Pick<ReturnType<Client['election']>, 'campaign'>,
  waitMs: number,
  options: Omit<CampaignOptions, 'wait' | 'signal'>,
): (signal: AbortSignal) => Promise<Term> {
  let hasLed = false;
  return async (signal) => {
    const until = performance.now() + waitMs;
    for (let leftMs = waitMs; ; leftMs = Math.max(0, until - performance.now())) {
      try {
        const term = await election.campaign({ ...options, wait: leftMs, signal });
        hasLed = true;
        return term;
      } catch (error) {
        if (!hasLed || !isOutage(error) || performance.now() + PAUSE_MS >= until) throw error;
      }
      await delay(PAUSE_MS, undefined, { signal });
    }
  };
}

/** Whether a later campaign may succeed. Sessions and leases can end during an outage. */
function isOutage(error: unknown): boolean {
  if (!KvorumError.is(error)) return false;
  return isTransient(error) || error.code === 'ERR_SESSION_EXPIRED' || error.code === 'ERR_LOCK_LOST';
}
