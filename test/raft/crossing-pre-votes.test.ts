/** If the pre-votes of two nodes cross, only one of them campaigns. */
import { expect, test } from 'vitest';

import type { NodeId } from '../../src/raft/types.ts';
import { FIVE, Solo } from '../support/raft/solo.ts';

const LOGS = [[1], [1, 1], [1, 1, 1], [1, 2], [1, 2, 2]];

function hearLeader(solo: Solo): void {
  const { term } = solo.status;
  solo.step({ type: 'Append', from: '1', term, prevIndex: 1, prevTerm: 1, commit: 0, entries: [] });
}

function preCandidate(id: NodeId, log: readonly number[], { term = 2, hadLeader = true } = {}): Solo {
  const solo = new Solo({ id, log, term, members: FIVE });
  if (hadLeader) hearLeader(solo);
  solo.stand([]);
  expect(solo.status.role).toBe('preCandidate');
  return solo;
}

function requestOf(from: Solo, to: Solo) {
  return from.take('VoteRequest').find((request) => request.to === to.id)!;
}

test('the node with the better log goes on, or the one with the lower id if the logs are equal', () => {
  for (const [lowRank, lowLog] of LOGS.entries()) {
    for (const [highRank, highLog] of LOGS.entries()) {
      const [low, high] = [preCandidate('2', lowLog), preCandidate('3', highLog)];
      const [ofLow, ofHigh] = [requestOf(low, high), requestOf(high, low)];
      low.step(ofHigh);
      high.step(ofLow);
      const [winner, loser] = lowRank >= highRank ? [low, high] : [high, low];
      expect(loser.take('VoteResponse')).toMatchObject([{ to: winner.id, granted: true }]);
      // The other voters grant both requests.
      for (const node of [low, high]) {
        for (const from of ['4', '5']) node.step({ type: 'VoteResponse', from, term: 3, preVote: true, granted: true });
      }
      expect(winner.status).toMatchObject({ role: 'candidate', term: 3 });
      expect(loser.status).toMatchObject({ role: 'follower', term: 2 });
    }
  }
});

test('a node that keeps asking and never campaigns stops only the first attempt of another', () => {
  const solo = preCandidate('3', [1]);
  const request = requestOf(preCandidate('2', [1, 2]), solo);
  solo.step(request);
  expect(solo.status.role).toBe('follower');
  solo.stand([]);
  solo.step(request);
  expect(solo.status.role).toBe('preCandidate');
  solo.stand(['4', '5']);
  expect(solo.status).toMatchObject({ role: 'candidate', term: 3 });
});

test.for([
  { what: 'to a node of an earlier term', own: { term: 3 } },
  { what: 'before it has heard any leader', own: { hadLeader: false } },
])('a node does not yield $what', ({ own }) => {
  const solo = preCandidate('3', [1], own);
  solo.step(requestOf(preCandidate('2', [1]), solo));
  expect(solo.take('VoteResponse')).toMatchObject([{ granted: true }]);
  expect(solo.status.role).toBe('preCandidate');
});

test('a node yields again after it has followed a leader', () => {
  const solo = preCandidate('3', [1]);
  const request = requestOf(preCandidate('2', [1]), solo);
  solo.step(request);
  hearLeader(solo);
  solo.stand([]);
  solo.step(request);
  expect(solo.status.role).toBe('follower');
});
