import { expect, test } from 'vitest';

import type { JournalEntry } from '../../../../src/kit/flow/records.ts';
import { WaitNames } from '../../../../src/kit/flow/run/replay/wait-names.ts';

const HOUR = 3_600_000;

test('a sleep until a past deadline gets the stored sleep with that deadline, not that of another branch', () => {
  const entries = new Map<string, JournalEntry>([
    ['sleep/1', { type: 'sleep', duration: HOUR, at: 0, after: 4, order: 7 }],
    ['sleep/2', { type: 'sleep', duration: 3 * HOUR - 5, at: 5, after: 5, order: 9 }],
  ]);
  const overdue = { message: null, name: undefined, duration: 0, overdueMs: 2 * HOUR };
  const progress = { reached: 4, isComplete: false, now: 5 * HOUR };

  expect(new WaitNames(entries, () => false).find(overdue, undefined, progress)).toBe('sleep/2');
});
