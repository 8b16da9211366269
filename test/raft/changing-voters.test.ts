/** Elections and reads while the members disagree about the voters. */
import { describe, expect, test } from 'vitest';
import { configuration } from '../support/raft/core-cluster.ts';
import { Solo } from '../support/raft/solo.ts';

const JOINT = configuration(['1', '4', '5'], { votersOutgoing: ['1', '2', '3'] });
const WITH_LEARNER = configuration(['1', '2', '3'], { learners: ['4'] });

function askForVote(solo: Solo, from: string, lastTerm: number): void {
  solo.step({ type: 'VoteRequest', from, term: 3, preVote: true, transfer: false, lastIndex: 2, lastTerm });
}

/** Returns the nodes that it asks for a vote within several election time-outs. */
function askedBy(solo: Solo): string[] {
  solo.take();
  solo.tick(60);
  return [...new Set(solo.take('VoteRequest').map(({ to }) => to))].sort();
}

describe('a learner', () => {
  function learnerAskedWith(lastTerm: number): Solo {
    const solo = new Solo({ id: '4', members: WITH_LEARNER, log: [1, 2] });
    askForVote(solo, '1', lastTerm);
    return solo;
  }

  test('campaigns only if it has refused a candidate with an older log', () => {
    expect(askedBy(learnerAskedWith(2))).toEqual([]);
    expect(askedBy(learnerAskedWith(1))).toEqual(['1', '2', '3']);
  });

  test('is passive again after it has known a leader', () => {
    const solo = learnerAskedWith(1);
    solo.step({ type: 'Heartbeat', from: '2', term: 3, commit: 0, round: 1 });
    expect(askedBy(solo)).toEqual([]);
  });

  test('needs a majority without itself, takes no command, and hands over after its first commit', () => {
    const solo = learnerAskedWith(1);
    solo.stand(['1', '2']);
    solo.grant('1');
    expect(solo.status.role).toBe('candidate');
    solo.grant('2');
    solo.ack('1', 3);
    solo.tick();
    expect([solo.status.role, solo.status.commit, solo.take('TimeoutNow')]).toEqual(['leader', 0, []]);
    expect(() => solo.propose('order')).toThrow('refused');
    solo.ack('2', 3);
    expect([solo.status.commit, solo.take('TimeoutNow').length > 0]).toEqual([3, true]);
  });

  test('gets the vote of a voter, which may lack the entry of its promotion', () => {
    const solo = new Solo({ members: WITH_LEARNER, log: [1] });
    askForVote(solo, '4', 2);
    expect(solo.take('VoteResponse')).toMatchObject([{ granted: true }]);
  });
});

test('an outgoing voter campaigns, and asks both halves', () => {
  expect(askedBy(new Solo({ id: '2', members: JOINT, log: [1] }))).toEqual(['1', '3', '4', '5']);
});

test.each([
  ['a new voter of a joint configuration', JOINT],
  ['a learner', WITH_LEARNER],
])('neither the read request nor the heartbeat of %s confirms a read alone', (_, members) => {
  const solo = new Solo({ members });
  solo.lead();
  for (const from of ['2', '4']) solo.ack(from, 1);
  const { term } = solo.status;
  solo.step({ type: 'ReadIndexRequest', from: '4', term, bootEpoch: 1, token: 7 });
  const { round } = solo.status;
  solo.step({ type: 'HeartbeatResponse', from: '4', term, round });
  expect(solo.take('ReadIndexResponse')).toEqual([]);
  solo.step({ type: 'HeartbeatResponse', from: '2', term, round });
  expect(solo.take('ReadIndexResponse')).toMatchObject([{ token: 7, index: 1 }]);
});
