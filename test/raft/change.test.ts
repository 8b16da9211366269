/**
 * Compares the next configuration after a change with that of a simple second implementation, and
 * checks that the quorums of consecutive configurations overlap.
 */
import { describe, expect, test } from 'vitest';
import { nextConfiguration, isJoint, withoutOutgoing } from '../../src/raft/change.ts';
import { EMPTY_CONFIGURATION, encodeConfiguration, isVoter, members } from '../../src/raft/configuration.ts';
import { voteResult } from '../../src/raft/quorum.ts';
import type { Configuration, ConfigurationChange, MemberChange, NodeId } from '../../src/raft/types.ts';
import * as fc from '../support/property.ts';

const IDS = ['1', '2', '3', '4', '5', '6', '7'];
type Part = MemberChange['to'];

const parts = fc.constantFrom<Part>('voter', 'learner', 'removed');
const change = fc.record(
  {
    changes: fc.uniqueArray(fc.record({ id: fc.constantFrom(...IDS), to: parts }), {
      maxLength: 5,
      selector: ({ id }) => id,
    }),
    context: fc.constantFrom('a', 'b', null, undefined),
  },
  { requiredKeys: ['changes'] },
) as fc.Arbitrary<ConfigurationChange>;
/** Not joint. */
const plain = fc
  .tuple(fc.shuffledSubarray(IDS, { minLength: 2 }), fc.nat(3), fc.option(fc.constant('a'), { nil: undefined }))
  .map(([ids, learnerCount, context]): Configuration => {
    const count = Math.min(learnerCount, ids.length - 1);
    const rest = context === undefined ? {} : { context };
    return { ...EMPTY_CONFIGURATION, voters: ids.slice(count), learners: ids.slice(0, count), ...rest };
  });

/** Simple second implementation: the role of each id, before and after. */
function twin(
  current: Configuration,
  asked: ConfigurationChange,
): { voters: Set<NodeId>; learners: Set<NodeId>; unknown: boolean } {
  const part = new Map<NodeId, Part>();
  for (const id of IDS) {
    part.set(id, current.voters.includes(id) ? 'voter' : current.learners.includes(id) ? 'learner' : 'removed');
  }
  let unknown = false;
  for (const { id, to } of asked.changes) {
    if (to === 'removed' && part.get(id) === 'removed') unknown = true;
    part.set(id, to);
  }
  const these = (wanted: Part): Set<NodeId> => new Set(IDS.filter((id) => part.get(id) === wanted));
  return { voters: these('voter'), learners: these('learner'), unknown };
}

/** Whether some quorums of the two configurations have no node in common. */
function canPart(a: Configuration, b: Configuration): boolean {
  for (let mask = 0; mask < 1 << IDS.length; mask++) {
    const these = new Map(IDS.map((id, bit) => [id, (mask & (1 << bit)) !== 0]));
    const others = new Map(IDS.map((id, bit) => [id, (mask & (1 << bit)) === 0]));
    if (voteResult(a, these) === 'won' && voteResult(b, others) === 'won') return true;
  }
  return false;
}

describe('a change', () => {
  test('matches a simple second implementation, in one step if the voters stay the same and in two otherwise', async () => {
    await fc.assert(
      fc.property(plain, change, (current, asked) => {
        const { voters, learners, unknown } = twin(current, asked);
        const next = nextConfiguration(current, asked);
        if (unknown || voters.size === 0) {
          expect(next).toBe(unknown ? 'unknownMember' : 'noVoters');
          return;
        }
        if (typeof next === 'string') throw new Error(next);
        const votersChange = voters.size !== current.voters.length || current.voters.some((id) => !voters.has(id));
        expect(isJoint(next)).toBe(votersChange);
        if (isJoint(next)) {
          expect(next).toMatchObject({ votersOutgoing: current.voters, autoLeave: true });
          // In the joint configuration every node has one role, and every voter still votes.
          for (const id of current.voters) expect(isVoter(next, id)).toBe(true);
          for (const id of next.learners) expect(isVoter(next, id)).toBe(false);
          for (const id of next.learnersNext) expect(isVoter(next, id)).toBe(true);
        }
        const end = isJoint(next) ? withoutOutgoing(next) : next;
        expect(new Set(end.voters)).toEqual(voters);
        expect(new Set(end.learners)).toEqual(learners);
        expect(end).toMatchObject({ votersOutgoing: [], learnersNext: [], autoLeave: false });
        expect(members(end).length).toBe(end.voters.length + end.learners.length);
        const context = asked.context === undefined ? current.context : asked.context;
        expect([next.context, end.context]).toEqual([context, context]);
        // The same change again has no effect on the encoded configuration. Removals are left out,
        // because their ids are unknown by now.
        const again = { changes: asked.changes.filter(({ to }) => to !== 'removed') };
        const same = nextConfiguration(end, again);
        if (typeof same === 'string') throw new Error(same);
        expect(encodeConfiguration(same)).toEqual(encodeConfiguration(end));
      }),
      { numRuns: 3000 },
    );
  });

  test('after another, any quorum of each configuration meets any of itself and of the next', async () => {
    await fc.assert(
      fc.property(plain, fc.array(change, { minLength: 1, maxLength: 6 }), (first, changes) => {
        const chain = [first];
        for (const asked of changes) {
          const next = nextConfiguration(chain.at(-1)!, asked);
          if (typeof next === 'string') continue;
          chain.push(next);
          if (isJoint(next)) chain.push(withoutOutgoing(next));
        }
        chain.forEach((one, i) => {
          expect(canPart(one, one)).toBe(false);
          const next = chain[i + 1];
          if (next !== undefined) expect(canPart(one, next)).toBe(false);
        });
      }),
      { numRuns: 300 },
    );
  });

  test('that skipped the joint configuration could part: the twin of the proof', () => {
    const of = (...voters: NodeId[]): Configuration => ({ ...EMPTY_CONFIGURATION, voters });
    expect(canPart(of('1', '2', '3'), of('3', '4', '5'))).toBe(true);
  });

  test('names no member twice', () => {
    const twice = {
      changes: [
        { id: '1', to: 'learner' as const },
        { id: '1', to: 'voter' as const },
      ],
    };
    expect(nextConfiguration({ ...EMPTY_CONFIGURATION, voters: ['1', '2'] }, twice)).toBe('duplicateMember');
  });

  test('does not begin in a joint configuration, and only that is left', () => {
    const joint = { ...EMPTY_CONFIGURATION, voters: ['1'], votersOutgoing: ['2'] };
    expect(() => nextConfiguration(joint, { changes: [] })).toThrow('not joint');
    expect(() => withoutOutgoing({ ...EMPTY_CONFIGURATION, voters: ['1'] })).toThrow(
      'Only a joint configuration can be left',
    );
  });
});
