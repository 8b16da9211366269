/** Compares the estimates by which the state refuses writes with the heap that V8 reports. */
import { randomUUID } from 'node:crypto';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, onTestFinished, test } from 'vitest';

import { RESERVE_FEATURE_LEVEL } from '../../src/machine/feature-level.ts';
import { Machine } from '../../src/machine/machine.ts';
import type { Operation } from '../../src/machine/types.ts';
import { applyTo, commit, levelHarness, settled } from '../storage/harness.ts';
import { command, entry, put } from './harness.ts';

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;
const KEYS = 100_000;
const WARM_KEYS = 20_000;

function usedHeap(): number {
  collect();
  collect();
  return process.memoryUsage().heapUsed;
}

test.for([
  { keyLength: 16, hasLease: false },
  { keyLength: 60, hasLease: true },
  { keyLength: 300, hasLease: false },
])('keys and their deletion take two thirds to all of their estimates (%o)', async ({ keyLength, hasLease }) => {
  const harness = levelHarness();
  const store = await harness.open();
  onTestFinished(() => store.close().then(() => harness.dispose()));
  const machine = new Machine(store.state);
  machine.restored();
  const apply = (operation: Operation) => machine.apply(entry(machine.appliedIndex + 1, 'command', command(operation)));
  const flush = async (): Promise<void> => {
    applyTo(store, machine.appliedIndex, 1);
    await commit(store);
    await settled(store);
  };
  apply({ type: 'upgrade', level: RESERVE_FEATURE_LEVEL });
  const { id } = apply({ type: 'leaseGrant', ttlMs: 1000, owner: null }) as { id: string };
  const putKeys = async (prefix: string, count: number): Promise<void> => {
    for (let first = 0; first < count; first += 100) {
      const keys = Array.from({ length: 100 }, () => (prefix + randomUUID().repeat(10)).slice(0, keyLength));
      const then = keys.map((key) => ({ ...put(key, '', hasLease && prefix === 'k/' ? id : null) }));
      apply({ type: 'txn', compare: [], then, otherwise: [] });
    }
    await flush();
  };
  await putKeys('warm/', WARM_KEYS);

  const [empty, counted] = [usedHeap(), machine.heapBytes];
  await putKeys('k/', KEYS);
  const full = usedHeap();
  const ofKeys = (machine.heapBytes - counted) / (full - empty);
  const deletion = hasLease ? { type: 'leaseRevoke', lease: id } : { type: 'deleteRange', start: 'k/', end: 'k0' };
  const steps = machine.applyInSteps(entry(machine.appliedIndex + 1, 'command', command(deletion as Operation)));
  // The end of a lease holds the set of its keys until its last step.
  let peakBytes = 0;
  while (steps.next().done !== true) {
    if (machine.kv.keyCount < WARM_KEYS + KEYS / 50) peakBytes = Math.max(peakBytes, usedHeap());
  }
  expect(machine.kv.keyCount).toBe(WARM_KEYS);
  peakBytes = Math.max(peakBytes, usedHeap());
  const ofDeletion = machine.kv.heap.bytesToDelete({ count: KEYS, keyBytes: KEYS * keyLength }) / (peakBytes - full);
  for (const ratio of [ofKeys, ofDeletion]) expect(ratio >= 1 && ratio <= 1.5, String(ratio)).toBe(true);
});
