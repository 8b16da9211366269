/** Runner of Vitest that appends a digest of each test on virtual time to `KVORUM_DIGESTS`. */
import { appendFileSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { TestRunner, type RunnerTestCase } from 'vitest';

import { Digest, observe } from './observations.ts';

const digest = new Digest();
let hasTimers = false;
const note = observe((line) => {
  hasTimers ||= line.includes(' callbacks: timer ');
  digest.add(line);
});

// oxlint-disable-next-line import/no-default-export
export default class ObservingRunner extends TestRunner {
  /** Observes only the function of the test. Around its hooks, Vitest acts by the real clock. */
  async runTask(test: RunnerTestCase): Promise<void> {
    // Otherwise the first count would include the callbacks of Vitest's report on the last test.
    await setImmediate();
    note('start');
    digest.take();
    hasTimers = false;
    await TestRunner.getTestFn(test)();
    if (hasTimers)
      appendFileSync(process.env['KVORUM_DIGESTS']!, `${digest.take()} ${JSON.stringify(test.fullTestName)}\n`);
  }
}
