/** The sum that a machine keeps while it writes, against the records that it has written. */
import { expect, test } from 'vitest';
import { Machine } from '../../src/machine/machine.ts';
import { StateSum } from '../../src/machine/state-sum.ts';
import type { StateRecord } from '../../src/machine/types.ts';
import { MemoryView } from '../support/kv/memory-view.ts';
import * as fc from '../support/property.ts';
import { start } from './harness.ts';
import { RandomLog, stepArbitrary, type Step } from './random-log.ts';

const OPTIONS = { keepRevisions: 5, keepMs: 500, quotaBytes: 60_000 };
const logs = fc.array(stepArbitrary, { minLength: 1, maxLength: 100, size: 'max' });

function sumOf(records: readonly StateRecord[]): number {
  const sum = new StateSum();
  for (const record of records) sum.add(record);
  return sum.value;
}

/** Returns the records and the sum after each step that writes, and after the last one. */
function statesOf(steps: readonly Step[]): { readonly records: StateRecord[]; readonly sum: number }[] {
  const view = new MemoryView();
  const machine = start(view, OPTIONS);
  const log = new RandomLog();
  return steps.flatMap((step, at) => {
    machine.apply(log.next(step, machine));
    if (step.then !== 'write' && at < steps.length - 1) return [];
    const before = machine.sum();
    const { sum } = machine.writeMeta();
    expect(sum).toBe(before);
    expect(start(view.copy(), OPTIONS).sum()).toBe(sum);
    return [{ records: view.records(), sum }];
  });
}

test('the records of a state add up to the sum of its machine, also after a restart', async () => {
  await fc.assert(
    fc.property(logs, (steps) => {
      for (const { records, sum } of statesOf(steps)) {
        expect(sumOf(records)).toBe(sum);
        const machine = new Machine(new MemoryView(), OPTIONS);
        for (const record of records) machine.restore(record);
        expect(machine.restoredSum).toBe(sum);
      }
    }),
    { numRuns: 40 },
  );
});

test('a state without one record, or with an older form of it, has another sum', async () => {
  await fc.assert(
    fc.property(logs, (steps) => {
      const states = statesOf(steps);
      const { records, sum } = states.at(-1)!;
      for (const [at, { key, value }] of records.entries()) {
        // A window without a result and without a mark says nothing.
        if (sumOf([{ key, value }]) === 0) expect(value.length).toBeLessThanOrEqual(7);
        else expect(sumOf(records.toSpliced(at, 1))).not.toBe(sum);
        const older = states[0]!.records.find((record) => Buffer.compare(record.key, key) === 0);
        if (older === undefined || Buffer.compare(older.value, value) === 0) continue;
        expect(sumOf(records.with(at, older))).not.toBe(sum);
      }
    }),
    { numRuns: 25 },
  );
});
