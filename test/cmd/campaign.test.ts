/** Tests the campaigns of `kvorum elect` around an outage of the cluster. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { campaigner } from '../../cmd/hold/campaign.ts';
import type { CampaignOptions, Term } from '../../src/client/index.ts';
import { KvorumError, type ErrorCode } from '../../src/errors.ts';

const TERM = { token: 7 } as Term;
const { signal } = new AbortController();

/** Answers of the next campaigns: an error, or null for a victory. */
let answers: (ErrorCode | null)[];
let waits: CampaignOptions['wait'][];
const election = {
  campaign: ({ wait }: CampaignOptions = {}): Promise<Term> => {
    waits.push(wait);
    const code = answers.shift() ?? null;
    return code === null ? Promise.resolve(TERM) : Promise.reject(new KvorumError(code, 'no'));
  },
};

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['performance'] });
  waits = [];
});
afterEach(() => {
  vi.useRealTimers();
});

test('after a loss, campaigns continue until the outage is over', async () => {
  const campaign = campaigner(election, Infinity, {});
  answers = [null];
  await campaign(signal);
  answers = ['ERR_TIMEOUT', 'ERR_SESSION_EXPIRED', null];
  expect(await campaign(signal)).toBe(TERM);
  expect(waits).toEqual([Infinity, Infinity, Infinity, Infinity]);
});

test('the first campaign reports that no node answers', async () => {
  answers = ['ERR_UNAVAILABLE'];
  await expect(campaigner(election, Infinity, {})(signal)).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE' });
});

test('after a loss, the wait limits all campaigns together, and a refusal ends them', async () => {
  const campaign = campaigner(
    {
      campaign: (options) => {
        vi.advanceTimersByTime(4000);
        return election.campaign(options);
      },
    },
    10_000,
    {},
  );
  answers = [null];
  await campaign(signal);
  answers = ['ERR_TIMEOUT', 'ERR_TIMEOUT', 'ERR_TIMEOUT', null];
  await expect(campaign(signal)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
  expect(waits).toEqual([10_000, 10_000, 6000, 2000]);
  answers = ['ERR_FORBIDDEN', null];
  await expect(campaign(signal)).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
});

test('a signal ends the campaigns during an outage', async () => {
  const campaign = campaigner(election, Infinity, {});
  answers = [null];
  await campaign(signal);
  answers = ['ERR_TIMEOUT', null];
  const ended = new AbortController();
  const campaigning = campaign(ended.signal);
  ended.abort();
  await expect(campaigning).rejects.toMatchObject({ name: 'AbortError' });
  expect(waits).toHaveLength(2);
});
