/** The requests with which a member waits for the leader. */
import { expect, test } from 'vitest';

import { OwnVote } from '../../../../src/node/membership/votes/own-vote.ts';

test('a closing member that has the consent of the leader also tells a member that joins later', () => {
  const members = [{ id: 'leader' }];
  const told = new Set<string>();
  const vote = new OwnVote({
    env: { now: () => 0 },
    identity: { id: 'own', bootEpoch: 1 },
    keeper: { isOn: true },
    replica: { softState: { leader: 'leader' } },
    membership: { state: { map: { members } } },
    send: (to: string, { phase }: { phase: string }) => told.add(`${to} ${phase}`),
  } as never);
  vote.sayGoodbye();
  vote.answered({ bootEpoch: 1, phase: 'closing', verdict: { reason: null, index: 1 } });
  expect(vote.reason).toBeNull();
  members.push({ id: 'new' });
  vote.tick(100);
  expect([...told]).toEqual(['leader closing', 'new closing']);
});
