import { describe } from 'vitest';
import { memoryHarness } from '../harness.ts';
import { logStoreConformance } from '../log-store-conformance.ts';
import { stateStoreConformance } from '../state-store-conformance.ts';
import { storeConformance } from '../store-conformance.ts';

describe.each([
  ['with one engine', false],
  ['with log files', true],
])('memory store %s', (_name, hasLogFiles) => {
  const harness = (): ReturnType<typeof memoryHarness> => memoryHarness({ hasLogFiles });
  storeConformance(harness);
  logStoreConformance(harness);
  stateStoreConformance(harness);
});
