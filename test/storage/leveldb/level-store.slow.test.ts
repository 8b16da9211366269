import { describe } from 'vitest';
import { levelHarness } from '../harness.ts';
import { logStoreConformance } from '../log-store-conformance.ts';
import { stateStoreConformance } from '../state-store-conformance.ts';
import { storeConformance } from '../store-conformance.ts';

describe.each([
  ['LevelDB with log files', false],
  ['LevelDB alone, as in data format 2', true],
])('%s', (_name, isFirstFormat) => {
  const harness = (): ReturnType<typeof levelHarness> => levelHarness({ isFirstFormat });
  storeConformance(harness);
  logStoreConformance(harness);
  stateStoreConformance(harness);
});
