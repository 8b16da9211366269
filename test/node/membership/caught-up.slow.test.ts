import { describe, expect, test } from 'vitest';
import {
  MemberChangeHandler,
  type MemberChangeHandlerOptions,
} from '../../../src/node/membership/member-change-handler.ts';

/** Whether the leader considers a learner with this progress ready to vote. */
function isCaughtUp(learner: { match: number; active?: boolean; state?: string }): boolean {
  const progress = [{ id: '4', active: true, state: 'replicate', ...learner }];
  const status = { progress, commit: 100, configurationIndex: 90 };
  const replica = { core: { status: () => status } } as unknown as MemberChangeHandlerOptions['replica'];
  return new MemberChangeHandler({ replica } as MemberChangeHandlerOptions).caughtUp('4');
}

describe('a learner has caught up', () => {
  test('once it has the configuration that made it a member, without which it would not vote', () => {
    expect(isCaughtUp({ match: 0 })).toBe(false);
    expect(isCaughtUp({ match: 89 })).toBe(false);
    expect(isCaughtUp({ match: 90 })).toBe(true);
  });

  test('while it answers and appends entries as they arrive', () => {
    expect(isCaughtUp({ match: 100, active: false })).toBe(false);
    expect(isCaughtUp({ match: 100, state: 'snapshot' })).toBe(false);
  });
});
