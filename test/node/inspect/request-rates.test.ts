import { expect, test } from 'vitest';
import { sumRequests } from '../../../src/api/request-rates.ts';
import { RequestRates } from '../../../src/node/api/access/request-rates.ts';

test('a steady rate is exact at any time, and is forgotten after 20 s of silence', () => {
  let now = 0;
  const rates = new RequestRates(() => now);
  for (; now < 45_000; now += 100) {
    if (now >= 10_000) expect(rates.rates()).toEqual([{ principal: 'orders', rate: 10 }]);
    rates.count('orders');
  }
  now += 20_000;
  expect(rates.rates()).toEqual([]);
});

test('any number of principals gives a bounded list, which loses no request', () => {
  const rates = new RequestRates(() => 0);
  for (let number = 0; number < 5000; number++) {
    rates.count('busy');
    rates.count(`p${number}`);
  }
  const list = rates.rates();
  expect(list).toHaveLength(51);
  expect([list[0], list[50]]).toEqual([
    { principal: 'busy', rate: 500 },
    { principal: '(others)', rate: 495.1 },
  ]);
});

test('the sum of the cluster names the members that have not counted', () => {
  const status = (...rates: number[]) => ({ requests: rates.map((rate, at) => ({ principal: `p${at}`, rate })) });
  const reports = [
    { name: 'n1', status: status(1) },
    { name: 'n2', status: status(0.1, 2) },
    { name: 'old', status: {} },
    { name: 'silent', status: null },
  ];
  const voters = ['n1', 'n2', 'old', 'silent', 'down'].map((name) => ({ name, role: 'voter' }));
  expect(sumRequests([...voters, { name: 'a1', role: 'agent' }], reports)).toEqual({
    principals: [
      { principal: 'p1', rate: 2, byMember: { n2: 2 } },
      { principal: 'p0', rate: 1.1, byMember: { n1: 1, n2: 0.1 } },
    ],
    missing: ['old', 'silent', 'down'],
  });
});
