/** Entries whose effect depends on feature level 7, and the usage of the tables. */
import { describe, expect, test, vi } from 'vitest';

import { DEDUP_LIMITS, KEEP_KEYS_MS } from '../../src/kv/dedup-table.ts';
import { ACCESS_KEY } from '../../src/machine/access/policy.ts';
import { LONG_LIFE_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { MAX_LEASES } from '../../src/machine/limits.ts';
import { tableUsage } from '../../src/machine/table-usage.ts';
import { Driver, put } from './harness.ts';

const GRANT = { type: 'leaseGrant', ttlMs: 1000, owner: null } as const;

function atLevel(level: number): Driver {
  const d = new Driver();
  d.do({ type: 'upgrade', level });
  return d;
}

describe.each([LONG_LIFE_FEATURE_LEVEL - 1, LONG_LIFE_FEATURE_LEVEL])('at level %i', (level) => {
  const isNew = level === LONG_LIFE_FEATURE_LEVEL;

  test(`the refusal by a full table is ${isNew ? 'no' : 'a'} stored result`, () => {
    const d = atLevel(level);
    const full = vi.spyOn(d.machine.coordinator, 'leaseCount', 'get').mockReturnValue(MAX_LEASES);
    expect(d.do(GRANT, { key: 'k' })).toMatchObject({ code: 'ERR_OVERLOADED' });
    full.mockRestore();
    expect(d.do(GRANT, { key: 'k' }).ok).toBe(isNew);
  });

  test(`a grant ${isNew ? 'can' : 'cannot'} name a shared lease`, () => {
    const d = atLevel(level);
    const shared = d.grant();
    expect(d.do({ ...GRANT, shared })).toMatchObject(isNew ? { id: shared } : { code: 'ERR_FEATURE_LEVEL' });
  });

  test.each([
    { version: 'v2', abandon: false, gets: isNew ? 128 : 0 },
    { version: 'v1', abandon: false, gets: 0 },
    { version: 'v2', abandon: true, gets: 0 },
  ])('a new $version gets $gets shards of a v1 that leaves (dead: $abandon)', ({ version, abandon, gets }) => {
    const d = atLevel(level);
    const join = (name: string, appVersion: string): string => {
      const unset = { shards: null, address: null, drainTimeoutMs: null };
      const joined = d.do({ type: 'shardsJoin', space: 's', ttlMs: 1000, weight: 1, name, appVersion, ...unset });
      return (joined as { lease: string }).lease;
    };
    const [lease] = [join('a', 'v1'), join('b', 'v1')];
    d.time += 10_000;
    const successor = Number(join('c', version));
    d.restart();
    d.do({ type: 'shardsLeave', space: 's', lease, abandon });
    const { shards } = d.machine.coordinator.shards.table.get('s')!;
    expect(shards.filter(({ owner, next }) => owner === successor || next === successor)).toHaveLength(gets);
  });
});

test('the usage counts the share of a principal, and no idempotency key that has expired', () => {
  const d = atLevel(LONG_LIFE_FEATURE_LEVEL);
  d.do(GRANT, { key: 'k' }, { principal: 'orders' });
  expect(tableUsage(d.machine, d.time)).toMatchObject({
    leases: 1 / MAX_LEASES,
    idempotency_keys: 1 / DEDUP_LIMITS.maxKeys,
  });
  d.do(put(ACCESS_KEY, JSON.stringify({ policy: { enforce: true, principals: {} }, revoked: {} })));
  expect(tableUsage(d.machine, d.time + KEEP_KEYS_MS)).toMatchObject({ leases: 2 / MAX_LEASES, idempotency_keys: 0 });
});
