import { expect, onTestFinished, test } from 'vitest';

import { BackendTour, LOSE } from '../../src/lab/faults/backend-faults.ts';
import type { Scope } from '../../src/lab/faults/scope.ts';
import { RequestKinds } from '../../src/lab/network/request-kinds.ts';
import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';

const [COMMIT, BOOKING, POLL] = ['commit', 'insert into ledger', 'select id from kit_outbox'];

/** Returns the requests whose answers a tour loses. `traffic` gets the number of hits so far. */
async function lostAnswers(before: string[], traffic: (hits: number) => string[]): Promise<string[]> {
  const scope = {
    lab: { signal: new AbortController().signal },
    instances: [{ name: 'shop-1', isServing: true, paused: false }],
    backendTaps: new Set(),
    requestKinds: new RequestKinds(),
  } as unknown as Scope;
  const lost: string[] = [];
  const answer = (request: string): void => {
    const sorted = scope.requestKinds.sort('DB', request, '');
    for (const tap of scope.backendTaps) tap({ ...sorted, from: 'shop-1', drop: () => void lost.push(request) });
  };
  for (let i = 0; i < 5; i++) before.forEach(answer);
  const timer = setInterval(() => traffic(lost.length).forEach(answer), 10);
  onTestFinished(() => clearInterval(timer));

  const tour = new BackendTour(scope, LOSE);
  do await tour.inject(new Random(TEST_SEED));
  while (tour.continues(lost.length < 2));
  return lost;
}

test('a write that stands still during its turn is hit when it returns', async () => {
  expect(await lostAnswers([BOOKING, POLL], (hits) => [hits === 0 ? POLL : BOOKING])).toEqual([POLL, BOOKING]);
});

test('if the most promising kind has stopped, the next best is hit first', async () => {
  expect(await lostAnswers([COMMIT, BOOKING, POLL], () => [POLL, BOOKING])).toEqual([BOOKING, POLL]);
});
