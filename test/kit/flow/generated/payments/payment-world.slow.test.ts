/** A short world of payments, and faults that few seeds reach. `npm run flows` plays more. */
import { expect, test } from 'vitest';

import { planPayments } from './payment-plan.ts';
import type { Call, Hour, OrderCase, Payment, Row } from './payment-plan.ts';
import { playPayments } from './payment-world.ts';
import type { PaymentResult } from './payment-world.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);
const KEYED: Call = { client: 'sdk', memoryHours: 24, duplicate: 200, concurrent: 409, mishaps: [] };
const KEYLESS: Call = { ...KEYED, client: 'keyless', memoryHours: 0 };

/** Plays orders that begin their row 10 ms after each other, so that the fault meets each part. */
function playStaggered(
  row: Row,
  faults: Hour['faults'],
  { cancel = null as OrderCase['cancel'], count = 30 } = {},
): Promise<PaymentResult> {
  const cases = Array.from({ length: count }, (_, i): OrderCase => ({
    id: `order-${i}`,
    program: [{ type: 'sleep', name: 'start', ms: 1 + 10 * i }, ...row],
    startHour: 0,
    isSelfHealing: false,
    cancel,
    restart: null,
    waives: false,
  }));
  return playPayments({ seed: 2, cells: 1, hours: [{ faults }], cases });
}

function payment(charge: Call, refund: Call, before?: Payment['before']): Payment {
  return { type: 'payment', name: 'charge', before, charge, refund: { ...refund, needsReceipt: true } };
}

test(`generated orders are never paid twice, lost, or both shipped and refunded (seed ${SEED})`, async () => {
  const { faults, counts } = await playPayments(planPayments(SEED, 30, { length: 2 }));
  expect(faults).toEqual(new Map());
  expect([...counts.keys()]).toEqual(expect.arrayContaining(['noKey', 'pointOfNoReturn', 'cancelled', 'finished']));
});

test('if a step sleeps and charges, its owner is lost, and the run is cancelled, the charge is refunded', async () => {
  const row = [payment({ ...KEYED, mishaps: ['slow'] }, KEYED, 'sleep')];
  const { faults, counts } = await playStaggered(row, [{ fault: 'crash', afterMs: 1150 }], {
    cancel: { hour: 0, turn: 0 },
  });
  expect(faults).toEqual(new Map());
  expect(counts.get('ended')).toBeGreaterThan(0);
});

test('a refund without a key that fails during a handoff is not repeated', async () => {
  const row = [payment(KEYED, { ...KEYLESS, mishaps: ['500'] }), { type: 'throw' }] as const;
  const { faults, counts } = await playStaggered(row, [{ fault: 'handoff', afterMs: 200 }]);
  expect(faults).toEqual(new Map());
  expect(counts.get('noKey')).toBe(30);
});

test('a charge without a key that ends during a handoff is stored, although a parallel step is cut off', async () => {
  const slow = { ...payment({ ...KEYED, mishaps: ['delayed'] }, KEYED), name: 'slow' };
  const row = [{ type: 'parallel', branches: [[slow], [payment(KEYLESS, KEYED)]] }] as const;
  const { faults } = await playStaggered(row, [{ fault: 'handoff', afterMs: 200 }]);
  expect(faults).toEqual(new Map());
});

test('a charge without a key that ends while the database is away is stored in a handoff', async () => {
  const faults = [
    { fault: 'database away', afterMs: 600 },
    { fault: 'handoff', afterMs: 0 },
  ] as const;
  const result = await playStaggered([payment(KEYLESS, KEYED, 'sleep')], faults);
  expect(result.faults).toEqual(new Map());
});

test('a 422 is no refusal if the owner has lost its shard while the request was delayed', async () => {
  const charge: Call = { ...KEYED, duplicate: 422, mishaps: ['delayed', 'broken'] };
  const faults = [
    { fault: 'partition', afterMs: 400 },
    { fault: 'handoff', afterMs: 0 },
  ] as const;
  const result = await playStaggered([{ type: 'payment', name: 'charge', charge }], faults, { count: 2 });
  expect(result.faults).toEqual(new Map());
});
