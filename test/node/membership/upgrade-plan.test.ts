import { describe, expect, test } from 'vitest';
import { planUpgrade } from '../../../src/node/membership/upgrade-plan.ts';

const members = (...levels: (number | null)[]) =>
  levels.map((featureLevel, i) => ({ name: `n${i + 1}`, featureLevel }));

describe('an upgrade', () => {
  test('goes to the highest level that all members support', () => {
    expect(planUpgrade(2, members(3, 3, 3))).toBe(3);
    expect(planUpgrade(2, members(4, 4))).toBe(4);
  });

  test('that is finished stays finished, also if members cannot be reached', () => {
    expect(planUpgrade(3, members(3, 3, null))).toBe(3);
    expect(planUpgrade(3, members(3))).toBe(3);
  });

  test('names every member that blocks it, and the remedy', () => {
    expect(() => planUpgrade(2, members(3, 2, null, 2))).toThrow(
      expect.objectContaining({
        code: 'ERR_FEATURE_LEVEL',
        message:
          'the upgrade to feature level 3 cannot be finished yet; n2 supports feature levels up to 2: upgrade it; ' +
          'n4 supports feature levels up to 2: upgrade it; n3 cannot be reached: start it, or remove it from the cluster',
      }) as Error,
    );
  });
});
