import { expect, test } from 'vitest';
import type { MemberMap } from '../../../../src/machine/members.ts';
import { planAddOver, planLearners } from '../../../../src/node/membership/votes/learner-plan.ts';
import { planVotes, type MemberFacts } from '../../../../src/node/membership/votes/vote-plan.ts';
import { resolveOptions } from '../../../../src/node/options/options.ts';
import { EMPTY_CONFIGURATION } from '../../../../src/raft/configuration.ts';
import { Random } from '../../../../src/testing/random.ts';
import { TEST_SEED } from '../../../support/seed.ts';

const GONE = { isAnswering: false, isFit: false, silentMs: 31_000, steadyMs: 0, options: null } as const;

function member(at: number, isVoter: boolean, facts: Partial<MemberFacts> = {}): MemberFacts {
  return {
    record: { id: `${at}`, name: `n${at}`, peerId: `p${at}`, address: `n${at}:1`, ...(!isVoter && { wants: 'voter' }) },
    isVoter,
    isLeader: at === 0,
    isAnswering: true,
    isClosing: false,
    isFit: true,
    isNewcomer: false,
    silentMs: 0,
    lagMs: 0,
    steadyMs: 1000,
    options: { voters: 3, neverVotes: false, isFounder: false, isEphemeral: false, version: '1' },
    zone: 'a',
    ...facts,
  };
}

function mapOf(members: readonly MemberFacts[], wantedVoters = 3): MemberMap {
  return {
    clusterId: '1',
    members: members.map(({ record }) => record),
    removed: [{ id: '999', name: 'x' }],
    wantedVoters,
  };
}

test('from any state, a few changes give the wanted votes to fit members, spread over the zones', () => {
  const random = new Random(TEST_SEED);
  const stays = ({ isClosing, isFit }: MemberFacts): boolean => isFit && !isClosing;
  for (let round = 0; round < 1000; round++) {
    const wanted = random.pick([3, 5, 7]);
    let members = Array.from({ length: random.between(3, 12) }, (_, at) => {
      const trouble = at === 0 ? {} : random.pick([{}, {}, {}, GONE, { isClosing: true }]);
      return member(at, at < 3 || random.chance(0.4), { zone: random.pick(['a', 'b', 'c']), ...trouble });
    });
    for (let steps = 0; ; steps++) {
      const change = planVotes(mapOf(members, wanted), members);
      if (change === null) break;
      // One change for the lost voters, one for a surplus, and one for each follower's zone.
      expect(steps).toBeLessThan(2 + (wanted - 1));
      members = members.map((one, at) => {
        const to = change.changes.find(({ id }) => id === one.record.id)?.to;
        if (to === undefined) return one;
        expect(to === 'voter' ? stays(one) : to === 'learner' && !one.isLeader).toBe(true);
        return { ...one, isVoter: to === 'voter', record: change.context.members[at]! };
      });
    }
    const voters = members.filter(({ isVoter }) => isVoter);
    const working = Math.min(wanted, members.filter(stays).length);
    expect([voters.filter(stays).length, voters.length]).toEqual([working, Math.max(3, working)]);
    const votesAt = ({ zone }: MemberFacts): number => voters.filter((voter) => voter.zone === zone).length;
    const spares = members.filter((one) => !one.isVoter && stays(one));
    expect(Math.max(...voters.map(votesAt)) - Math.min(...spares.map(votesAt))).toBeLessThanOrEqual(1);
  }
});

test('the zones stay as they are while members run different releases', () => {
  const members = [0, 1, 2].map((at) => member(at, true));
  const spare = member(3, false, { zone: 'b' });
  const newer = { ...spare, options: { ...spare.options!, version: '2' } };
  expect(planVotes(mapOf([...members, spare]), [...members, spare])?.changes).toHaveLength(2);
  expect(planVotes(mapOf([...members, newer]), [...members, newer])).toBeNull();
});

test('a clock that jumps ahead removes no learner that the leader has heard lately', () => {
  const { record } = member(1, false);
  const after = (silentMs: number) => {
    const members = [member(0, true), member(1, false, { ...GONE, silentMs, record: { ...record, removeAtMs: 1 } })];
    return planLearners(mapOf(members), members, 1e12);
  };
  expect(after(1000)).toBeNull();
  expect(after(6000)).toMatchObject({ changes: [{ id: '1', to: 'removed' }], context: { removed: [{ id: '999' }] } });
});

test('in a full cluster, a new node takes the place of a learner that is gone, and of no other', () => {
  const add = (facts: Partial<MemberFacts>) => {
    const members = Array.from({ length: 100 }, (_, at) => member(at, at < 3, at === 1 || at === 50 ? facts : {}));
    const state = { map: mapOf(members), configuration: { ...EMPTY_CONFIGURATION, voters: ['0', '1', '2'] } };
    return planAddOver(state, { ...member(100, false).record, role: 'voter', replaces: null }, members);
  };
  expect(add(GONE)).toMatchObject({ change: { changes: [{ id: '50', to: 'removed' }, { id: '100' }] } });
  expect(() => add({ ...GONE, silentMs: 5000 })).toThrow('at most 100 members');
});

test.each([
  [{ ephemeral: true }, 'ephemeral needs voters'],
  [{ backup: { to: 's3://backups/orders', resume: true } }, 'backup.resume is for equal instances'],
  [{ backup: { to: 's3://backups/orders', resume: 'yes' as never } }, 'backup.resume must be true or false'],
  [{ voters: 3, ephemeral: 'false' as unknown as boolean }, 'ephemeral must be a boolean'],
  [{ voters: 4 }, 'voters must be 3, 5, 7 or 9, not 4'],
  [{ voters: Number.NaN }, 'not NaN'],
  [{ voters: '5' as unknown as number }, 'not the text "5"'],
  [{ voters: 3, role: 'agent' }, 'an agent has no vote'],
  [{ voters: 3, join: undefined }, 'voters needs join or initialCluster'],
] as const)('the options %o are refused', (options, message) => {
  expect(() => resolveOptions({ join: ['a:1'], ...options })).toThrow(message);
});
