import { expect, onTestFinished, test } from 'vitest';

import { BackendTour, LOSE } from '../../src/lab/faults/backend-faults.ts';
import type { Scope } from '../../src/lab/faults/scope.ts';
import { RequestKinds } from '../../src/lab/network/request-kinds.ts';
import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';

const [BOOKING, POLL] = ['insert into ledger', 'select id from orders'];

test('a write that stands still during its turn is hit when it returns', async () => {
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
  for (let i = 0; i < 5; i++) for (const request of [BOOKING, POLL]) answer(request);
  const traffic = setInterval(() => answer(lost.length === 0 ? POLL : BOOKING), 10);
  onTestFinished(() => clearInterval(traffic));

  const tour = new BackendTour(scope, LOSE);
  do await tour.inject(new Random(TEST_SEED));
  while (tour.continues(true));

  expect(lost).toEqual([POLL, BOOKING]);
});
