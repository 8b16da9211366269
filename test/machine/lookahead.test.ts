import { expect, test } from 'vitest';

import { Lookahead } from '../../src/machine/lookahead.ts';
import type { Machine } from '../../src/machine/machine.ts';
import type { CommandResult, Operation } from '../../src/machine/types.ts';
import { MemoryView } from '../support/kv/memory-view.ts';
import * as fc from '../support/property.ts';
import { command, Driver, entry, put, start } from './harness.ts';
import { RandomLog, stepArbitrary, type Step } from './random-log.ts';

/** Renews a lease that exists in `lagging`, or asks whether one of its holders still holds. */
function question(lagging: Machine, random: number): Operation {
  const { leases, locks } = lagging.coordinator;
  const holders = locks
    .names('', null, 10)
    .flatMap((name) => locks.get(name)!.holders.map((one) => ({ name, ...one })));
  if (random % 3 === 0 && holders.length > 0) {
    const { name, lease, waitId } = holders[(random >> 2) % holders.length]!;
    return { type: 'lockCancel', name, lease, waitId };
  }
  const ids = [...[...leases.all()].map(({ id }) => id), '7'];
  return { type: 'leaseRenew', leases: [ids[(random >> 2) % ids.length]!] };
}

test('a result that is told early equals the result of the applied entry', async () => {
  const counts = { told: 0, open: 0 };
  const steps = (length: number) => fc.array(stepArbitrary, { minLength: length, maxLength: length });
  await fc.assert(
    fc.property(steps(60), steps(30), (applied, waiting) => {
      const [machine, lagging] = [start(new MemoryView()), start(new MemoryView())];
      const log = new RandomLog();
      for (const step of applied) machine.apply(log.next(step, machine));
      for (const each of log.entries) lagging.apply(each);
      const lookahead = new Lookahead(lagging);
      const check = (step: Step): boolean => {
        const next = log.next(step, machine);
        const [told, result] = [lookahead.next(next), machine.apply(next)];
        if (told !== null) expect(told).toEqual({ ...result, revision: lagging.revision });
        return told !== null;
      };
      for (const step of waiting) {
        check(step);
        counts[check({ ...step, once: null, what: () => question(lagging, step.random) }) ? 'told' : 'open']++;
      }
    }),
    { numRuns: 100 },
  );
  expect(counts.told).toBeGreaterThan(500);
  expect(counts.open).toBeGreaterThan(500);
});

function lookaheadOf({ machine }: Driver): (operation: Operation) => CommandResult | null {
  const lookahead = new Lookahead(machine);
  let index = machine.appliedIndex;
  return (operation) => lookahead.next(entry(++index, 'command', command(operation)));
}

test('the ends of other leases and locks delay no renewal', () => {
  const driver = new Driver();
  const own = { lease: { ttlMs: 5000 } };
  const [holder, waiter, other] = [driver.hold('a', own), driver.wait('a', own), driver.hold('b', own)];
  const next = lookaheadOf(driver);
  next(put('key'));
  next({ type: 'lockRelease', name: 'a', kind: 'lock', holder: { token: holder.token } });
  next({ type: 'lockRelease', name: 'a', kind: 'lock', holder: { token: holder.token - 1 } });
  next({ type: 'leaseRevoke', lease: other.lease });
  expect(next({ type: 'leaseRenew', leases: [waiter.lease, '404'] })).toMatchObject({ ttlMs: [5000, null] });
  expect(next({ type: 'leaseRenew', leases: [holder.lease] })).toBeNull();
  expect(next({ type: 'leaseRenew', leases: [other.lease] })).toBeNull();
  // The leader counts the lease from its last applied renewal, and so proposes its expiry.
  next({ type: 'leaseExpire', term: 1, leases: [{ lease: waiter.lease, counter: 0 }] });
  expect(next({ type: 'leaseRenew', leases: [waiter.lease] })).toMatchObject({ ttlMs: [5000] });
});
