/** An agent's knowledge of clock and policy, with a member whose answers the test chooses. */
import { expect, test } from 'vitest';
import { invalid } from '../../../src/errors.ts';
import { BriefingCache, type BriefingCacheOptions } from '../../../src/node/agent/briefing-cache.ts';
import { briefingOf, type BriefingSource } from '../../../src/node/remote/briefing.ts';

const SOURCE: BriefingSource = { clockMs: 0, leader: '1', term: 1, revision: 5, policyRevision: 0, policy: null };

/** `tell(null)`: the member is of a release without briefings. */
function agent() {
  const own = { wallMs: 0 };
  let source: BriefingSource | null = null;
  const member = {
    ask: () => (source === null ? Promise.reject(invalid('no such method')) : Promise.resolve(briefingOf(source, -1))),
  };
  const cache = new BriefingCache({
    env: { now: () => 0, wallTime: () => own.wallMs, every: () => () => undefined },
    store: { node: new Map() },
    staged: () => undefined,
    changed: () => undefined,
    members: () => [member],
  } as unknown as BriefingCacheOptions);
  const tell = async (change: Partial<BriefingSource> | null): Promise<void> => {
    source = change && { ...SOURCE, ...change };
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

test('after a rollback of all members, an agent no longer relies on the absence of a policy', async () => {
  const { cache, tell } = agent();
  await tell({});
  expect(cache.isUnrestricted).toBe(true);
  await tell(null);
  expect(cache.isUnrestricted).toBe(false);
});

test('neither a lagging member nor an older one lifts a refusal', async () => {
  const { cache, tell } = agent();
  await tell({ revision: 9, policyRevision: 9, policy: { enforce: true, principals: {} } });
  await tell({});
  await tell(null);
  expect(cache.refusal([{ access: 'read', start: 'a' }])).toMatchObject({ code: 'ERR_FORBIDDEN' });
});
