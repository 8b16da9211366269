/** The core of a member whose state is damaged: it stands back, and takes another state. */
import { describe, expect, test } from 'vitest';
import type { SnapshotMeta } from '../../src/raft/types.ts';
import { Solo, THREE } from '../support/raft/solo.ts';

const at = (index: number, term: number): SnapshotMeta => ({ index, term, configuration: THREE });

/** Returns a follower of node 2 in term 2 that has applied two of five entries. */
function follower(): Solo {
  const solo = new Solo({ log: [1, 1, 2, 2, 2], commit: 2 });
  solo.step({ type: 'Heartbeat', from: '2', term: 2, round: 1, commit: 2 });
  solo.take();
  return solo;
}

describe('a restore', () => {
  test('keeps the acknowledged entries after the snapshot, and applies them again from there', () => {
    const { core } = follower().host;
    expect(core.restore(at(3, 2), 2)).toBe(true);
    expect(core.ready()).toMatchObject({ restored: at(3, 2), snapshot: null, mustSync: true, committed: [] });
    expect(core.status()).toMatchObject({ firstIndex: 1, lastIndex: 5, commit: 3, applied: 3 });
    core.step({ type: 'Heartbeat', from: '2', to: '1', term: 2, round: 2, commit: 5 });
    expect(core.ready().committed.map(({ index }) => index)).toEqual([4, 5]);
  });

  test('replaces a log that lacks the entry of the snapshot, and tells the leader after the write', () => {
    const { core } = follower().host;
    expect(core.restore(at(9, 2), 2)).toBe(true);
    const ready = core.ready();
    expect(ready).toMatchObject({ restored: null, snapshot: at(9, 2), messages: [] });
    expect(ready.messagesAfterPersist).toMatchObject([{ type: 'AppendResponse', to: '2', index: 9 }]);
  });

  test.each([
    ['is older than the applied state', at(1, 1), 2],
    ['comes from a later term, so that the leader may lack it', at(4, 2), 3],
  ])('is refused if the snapshot %s', (_, snapshot, senderTerm) => {
    const { core } = follower().host;
    expect(core.restore(snapshot, senderTerm)).toBe(false);
    expect(core.hasReady()).toBe(false);
  });

  test('never replaces the log of a candidate', () => {
    const solo = new Solo({ log: [1, 1] });
    solo.stand();
    expect(solo.host.core.restore(at(9, 1), 1)).toBe(false);
  });
});

describe('a node that stands back', () => {
  test('ignores a transfer and a crash hint, and still votes', () => {
    const solo = follower();
    solo.host.core.standBack(true);
    solo.step({ type: 'TimeoutNow', from: '2', term: 2 });
    solo.host.core.peerLost('2');
    solo.tick(20);
    expect(solo.take('VoteRequest')).toEqual([]);
    solo.step({ type: 'VoteRequest', from: '3', term: 3, preVote: false, transfer: false, lastIndex: 5, lastTerm: 2 });
    expect(solo.take('VoteResponse')).toMatchObject([{ granted: true }]);
  });

  test('campaigns at last if there is no leader, since only its log may be able to win', () => {
    const solo = follower();
    solo.host.core.standBack(true);
    solo.tick(3 * 19);
    expect(solo.take('VoteRequest')).toEqual([]);
    solo.tick(19);
    expect(solo.take('VoteRequest')).not.toEqual([]);
  });
});
