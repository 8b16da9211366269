/** The judgement of voters, and the roll call that rests on it. */
import { describe, expect, test } from 'vitest';
import { RollCall } from '../../../src/node/membership/roll-call.ts';
import { judgeVoters, type Flaw, type VoterFacts } from '../../../src/node/replica/voter-fitness.ts';
import { EMPTY_CONFIGURATION } from '../../../src/raft/configuration.ts';
import type { MemberChange, RaftStatus } from '../../../src/raft/types.ts';

type Flaws = Readonly<Record<string, Flaw>>;

/** `cuts`: pairs of ids, such as `23`. */
function factsOf(flaws: Flaws, cuts: readonly string[] = []): VoterFacts {
  return {
    isSilent: (id) => flaws[id] === 'silent',
    isBehind: (id) => flaws[id] === 'behind',
    isSick: (id) => flaws[id] === 'sick',
    trustLevelOf: (id) => (flaws[id] === 'withdrawn' || flaws[id] === 'degraded' ? flaws[id] : 'trusted'),
    areLinked: (id, other) => !cuts.includes(id + other) && !cuts.includes(other + id),
  };
}

test('fit voters come first, nearest first, and the others by their flaw', () => {
  const flaws: Flaws = { 1: 'silent', 2: 'withdrawn', 3: 'degraded', 4: 'behind', 5: 'sick' };
  const distances: Record<string, number> = { 6: Infinity, 7: 60, 8: 2 };
  const judged = judgeVoters('12345678'.split(''), { ...factsOf(flaws), distanceMs: (id) => distances[id] ?? 1 });
  expect(judged.map(({ id }) => id).join('')).toBe('87654321');
});

test.each([
  { voters: '123', cuts: ['23'], unlinked: '23' },
  { voters: '12345', cuts: ['23'], unlinked: '' },
  { voters: '12345', cuts: ['25', '35', '45'], unlinked: '5' },
  { voters: '129', cuts: ['29'], unlinked: '' },
])('of the voters $voters with the cuts $cuts, "$unlinked" lack links; 9 is silent', ({ voters, cuts, unlinked }) => {
  const judged = judgeVoters(voters.split(''), factsOf({ 9: 'silent' }, cuts));
  expect(judged.flatMap(({ id, flaws }) => (flaws.includes('unlinked') ? [id] : [])).join('')).toBe(unlinked);
});

describe('the roll call of leader 1', () => {
  /** Returns the code with which the change is held back, and the number of appended entries. */
  function outcomeOf(voters: string, change: MemberChange, facts: VoterFacts): [string | null, number] {
    const configuration = { ...EMPTY_CONFIGURATION, voters: voters.split(''), learners: ['9'] };
    let [nowMs, appended] = [0, 0];
    const rollCall = new RollCall({
      status: () => ({ id: '1', term: 1, configuration, configurationIndex: 1, lastIndex: 1 }) as unknown as RaftStatus,
      now: () => (nowMs += 400),
      electionTimeoutMs: 1000,
      voters: { judge: (ids) => judgeVoters(ids, facts) },
      appendNoop: () => 1 + ++appended,
    });
    const results = Array.from({ length: 10 }, () => rollCall.check({ changes: [change] }));
    return [results.at(-1)?.error.code ?? null, appended];
  }

  const PASSED = [null, 1];
  const UNFIT = ['ERR_VOTERS_UNREACHABLE', 0];

  test.each(['silent', 'withdrawn', 'degraded', 'behind', 'sick'] as const)(
    'removes a voter that is %s, but relies on none, and promotes none',
    (flaw) => {
      expect(outcomeOf('123', { id: '3', to: 'removed' }, factsOf({ 3: flaw }))).toEqual(PASSED);
      expect(outcomeOf('123', { id: '2', to: 'removed' }, factsOf({ 3: flaw }))).toEqual(UNFIT);
      expect(outcomeOf('123', { id: '9', to: 'voter' }, factsOf({ 9: flaw }))).toEqual(UNFIT);
    },
  );

  test('removes a dead voter although all others are damaged', () => {
    const facts = factsOf({ 1: 'degraded', 2: 'degraded', 3: 'silent' });
    expect(outcomeOf('123', { id: '3', to: 'removed' }, facts)).toEqual(PASSED);
  });

  test('does not take a silent voter for a sound copy of the state', () => {
    const facts = factsOf({ 1: 'sick', 2: 'degraded', 3: 'degraded', 4: 'silent' });
    expect(outcomeOf('1234', { id: '1', to: 'removed' }, facts)).toEqual(['ERR_MEMBERSHIP_BUSY', 0]);
  });

  test('does not remove the only voter that links the others, even if it is unfit', () => {
    expect(outcomeOf('123', { id: '1', to: 'removed' }, factsOf({ 1: 'sick' }, ['23']))).toEqual(UNFIT);
    expect(outcomeOf('123', { id: '3', to: 'removed' }, factsOf({ 1: 'sick' }, ['23']))).toEqual(PASSED);
  });
});
