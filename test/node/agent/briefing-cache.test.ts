/** An agent's knowledge of clock and policy, with a member whose answers the test chooses. */
import { expect, test } from 'vitest';
import { BriefingCache, type BriefingCacheOptions } from '../../../src/node/agent/briefing-cache.ts';
import { briefingOf, type BriefingSource } from '../../../src/node/remote/briefing.ts';

const SOURCE: BriefingSource = { clockMs: 0, leader: '1', term: 1, revision: 5, policyRevision: 0, policy: null };

function agent(stored?: object) {
  const own = { wallMs: 0 };
  let source = SOURCE;
  const member = { ask: () => Promise.resolve(briefingOf(source, -1)) };
  const cache = new BriefingCache({
    env: { now: () => 0, wallTime: () => own.wallMs, every: () => () => undefined },
    store: { node: new Map([['agent/rules', stored]]) },
    staged: () => undefined,
    changed: () => undefined,
    members: () => [member],
  } as unknown as BriefingCacheOptions);
  const tell = async (change: Partial<BriefingSource>): Promise<void> => {
    source = { ...SOURCE, ...change };
    cache.start();
    await new Promise((resolve) => setImmediate(resolve));
  };
  return { cache, own, tell };
}

test('a member without a leader can confirm the clock of an agent that has slept, but not overrule it', async () => {
  const { cache, own, tell } = agent();
  await tell({});
  own.wallMs = 7_200_000;
  await tell({ leader: null, clockMs: own.wallMs });
  expect(cache.wallTime()).toBe(own.wallMs);
  await tell({ leader: null, clockMs: 99_000_000 });
  expect(cache.wallTime()).toBe(own.wallMs);
});

test('a stored record without a policy allows nothing until a member has sent the rules', async () => {
  const { cache, tell } = agent({ revision: 0, policyRevision: -1, policy: null });
  const needs = [{ access: 'read', start: 'a' }] as const;
  await expect(cache.check(needs, {})).rejects.toMatchObject({ code: 'ERR_CLOSED' });
  await tell({});
  await cache.check(needs, {});
});

test('a lagging member lifts no refusal', async () => {
  const { cache, tell } = agent();
  await tell({ revision: 9, policyRevision: 9, policy: { enforce: true, principals: {} } });
  await tell({});
  expect(cache.refusal([{ access: 'read', start: 'a' }])).toMatchObject({ code: 'ERR_FORBIDDEN' });
});
