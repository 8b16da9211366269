/** Tests from which senders a replica accepts messages, and when its own vote begins to count. */
import { describe, expect, test } from 'vitest';
import { encodeConfiguration } from '../../src/raft/configuration.ts';
import type { Configuration } from '../../src/raft/types.ts';
import { configuration } from '../support/raft/core-cluster.ts';
import { entry, Solo, THREE } from '../support/raft/solo.ts';

const STRANGER = '9';

function askForVote(solo: Solo, term: number, preVote = false): boolean | undefined {
  solo.take();
  const last = { lastIndex: 9, lastTerm: term - 1 };
  solo.step({ type: 'VoteRequest', from: '2', term, preVote, transfer: false, ...last });
  return solo.take('VoteResponse')[0]?.granted;
}

function append(solo: Solo, from: string, term: number, ...configurations: Configuration[]): void {
  const entries = configurations.map((one, at) => ({
    ...entry(at + 1, term),
    kind: 'config' as const,
    data: encodeConfiguration(one),
  }));
  solo.step({ type: 'Append', from, term, prevIndex: 0, prevTerm: 0, entries, commit: 0 });
}

function heartbeat(solo: Solo, from: string, term: number): void {
  solo.step({ type: 'Heartbeat', from, term, round: 1, commit: 0 });
}

describe('the vote of a replica', () => {
  test('is refused while no configuration in its log has it as a member', () => {
    const solo = new Solo({ id: '4', members: configuration([]) });
    expect(askForVote(solo, 5)).toBe(false);
    expect(askForVote(solo, 5, true)).toBe(false);
    append(solo, '2', 5, THREE);
    solo.tick(100);
    expect(askForVote(solo, 6)).toBe(false);
  });

  test('is given from the first configuration that has it as a learner', () => {
    const solo = new Solo({ id: '4', members: configuration([]) });
    append(solo, '2', 5, THREE, configuration(['1', '2', '3'], { learners: ['4'] }));
    solo.tick(100);
    expect(askForVote(solo, 6)).toBe(true);
  });

  test('is given by a voter whose removal is not committed', () => {
    const solo = new Solo({ id: '1', log: [1], term: 1 });
    append(solo, '2', 2, THREE, configuration(['2', '3']));
    solo.tick(100);
    expect(askForVote(solo, 3)).toBe(true);
  });
});

describe('messages of a peer that is no member', () => {
  const messages = [
    { type: 'Heartbeat', from: STRANGER, term: 7, round: 1, commit: 0 },
    { type: 'Append', from: STRANGER, term: 7, prevIndex: 0, prevTerm: 0, entries: [entry(1, 7)], commit: 1 },
    { type: 'TimeoutNow', from: STRANGER, term: 7 },
    { type: 'HeartbeatResponse', from: STRANGER, term: 7, round: 1 },
    { type: 'VoteResponse', from: STRANGER, term: 7, preVote: false, granted: false },
  ] as const;

  test.each(messages)('do not depose a leader: $type', (message) => {
    const solo = new Solo();
    solo.lead();
    solo.step(message);
    expect(solo.status).toMatchObject({ role: 'leader', term: 1 });
  });

  test.each(messages)('do not move a follower that hears its leader: $type', (message) => {
    const solo = new Solo();
    heartbeat(solo, '2', 1);
    solo.step(message);
    expect(solo.status).toMatchObject({ role: 'follower', leader: '2', term: 1, lastIndex: 0 });
  });

  test('count once the leader is silent: the peer may be a member that was added meanwhile', () => {
    const solo = new Solo();
    heartbeat(solo, '2', 1);
    solo.tick(5);
    heartbeat(solo, STRANGER, 7);
    expect(solo.status).toMatchObject({ leader: '2', term: 1 });
    for (let i = 0; i < 200 && solo.status.leader !== STRANGER; i++) {
      solo.tick();
      heartbeat(solo, STRANGER, 7);
    }
    expect(solo.status).toMatchObject({ role: 'follower', leader: STRANGER, term: 7 });
    // From now on only a member in its log could correct that.
    heartbeat(solo, '3', 8);
    expect(solo.status).toMatchObject({ leader: '3', term: 8 });
  });

  test('count at a replica that knows no members yet', () => {
    const solo = new Solo({ id: '4', members: configuration([]) });
    heartbeat(solo, STRANGER, 7);
    heartbeat(solo, '2', 8);
    expect(solo.status).toMatchObject({ leader: '2', term: 8 });
  });
});
