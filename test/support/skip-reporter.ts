/** SkipReporter fails a run in CI in which anything but `needs` has skipped a test. */
import type { Reporter, TestModule, TestRunEndReason, Vitest } from 'vitest/node';

import { isCi } from './needs.ts';

export class SkipReporter implements Reporter {
  #hasNameFilter = false;

  onInit({ config }: Vitest): void {
    this.#hasNameFilter = config.testNamePattern !== undefined;
  }

  onTestRunEnd(modules: readonly TestModule[], _errors: unknown, reason: TestRunEndReason): void {
    // Vitest itself skips the tests that `-t` leaves out, and those behind a failed hook.
    if (!isCi() || this.#hasNameFilter || reason !== 'passed') return;
    const skipped = modules.flatMap((module) => [...module.children.allTests('skipped')]);
    for (const test of skipped.filter((each) => each.meta().unmetNeed === undefined)) {
      const name = `${test.module.relativeModuleId} > ${test.fullName}`;
      process.stderr.write(`FAIL ${name}: only needs() of test/support/needs.ts may skip a test in CI\n`);
      process.exitCode = 1;
    }
  }
}
