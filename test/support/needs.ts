/**
 * The one way to skip a test: `test('…', needs('postgres'), () => …)`. If a need is not met, the
 * test is skipped and the reason is printed. In CI the test fails instead, unless `PERMITTED_SKIPS`
 * has the need. skip-reporter.ts fails a run in CI that has skipped a test in any other way.
 */
import type { TestContext, TestOptions } from 'vitest';

import { findPostgres, findProgram } from './installed.ts';

declare module 'vitest' {
  interface TaskMeta {
    /** Reason why `needs` has skipped the test. */
    unmetNeed?: string;
  }
}

const IS_WINDOWS = process.platform === 'win32';

/** Needs that CI may lack, each with the reason why `.ci/setup` cannot meet it. */
const PERMITTED_SKIPS: Readonly<Record<string, string>> = {
  windows: 'CI runs on Linux',
  kernel: 'the sandbox of a CI machine decides on mounts, loop devices, namespaces and IPv6',
  corpora: 'these histories are not part of the repository',
  'version of etcd': 'Debian unstable keeps only its newest version of etcd',
};

/** Each function returns the obstacle, or null if this machine meets the need. */
const PROBES = {
  posix: () => (IS_WINDOWS ? 'the test needs the shell, signals or file modes of POSIX' : null),
  linux: () => (process.platform === 'linux' ? null : 'the test needs Linux'),
  windows: () => (IS_WINDOWS ? null : 'the test needs Windows'),
  root: () => (process.getuid?.() === 0 ? null : 'the test needs the rights of root'),
  postgres: () => (findPostgres() === null ? 'PostgreSQL is not installed' : null),
} as const;

/** Need whose probe belongs to a test or its helper. */
export interface Probed {
  /** Name in `PERMITTED_SKIPS`, or any other name for a need that CI must meet. */
  readonly name: string;
  /** Reason why the test cannot run here; null if it can. */
  readonly obstacle: string | null;
}

export type Need = keyof typeof PROBES | Probed;

/** Need of a program in the PATH. */
export function program(name: string): Probed {
  return { name: 'program', obstacle: findProgram(name) === null ? `${name} is not installed` : null };
}

/** CI services set the variable `CI`, and so do the scripts in `.ci/`. */
export function isCi(): boolean {
  return !['', '0', 'false'].includes(process.env['CI'] ?? '');
}

/** Returns the options of a test or a suite that runs only if all needs are met. */
export function needs(...all: readonly Need[]): Pick<TestOptions, 'skip' | 'meta'> {
  const unmetNeed = reportUnmet(all);
  return unmetNeed === null ? {} : { skip: true, meta: { unmetNeed } };
}

/** `needs` for all tests of a file: `beforeEach(eachTestNeeds('posix'))`. */
export function eachTestNeeds(...all: readonly Need[]): (context: TestContext) => void {
  const unmetNeed = reportUnmet(all);
  return ({ task, skip }) => {
    if (unmetNeed === null) return;
    task.meta.unmetNeed = unmetNeed;
    skip(unmetNeed);
  };
}

/** `needs` for a script, or for a part of a test, which the caller leaves out if this is false. */
export function canRun(...all: readonly Need[]): boolean {
  return reportUnmet(all) === null;
}

/** Prints and returns the obstacles, or returns null. In CI, throws if one is not permitted. */
function reportUnmet(all: readonly Need[]): string | null {
  const reasons = all.flatMap((need) => {
    const { name, obstacle } = typeof need === 'string' ? { name: need, obstacle: PROBES[need]() } : need;
    if (obstacle === null) return [];
    if (!isCi()) return [obstacle];
    if (Object.hasOwn(PERMITTED_SKIPS, name)) return [`${obstacle} (permitted: ${PERMITTED_SKIPS[name]})`];
    throw new Error(
      `cannot skip a test in CI: ${obstacle}. Meet the need in .ci/setup, or permit it in test/support/needs.ts`,
    );
  });
  if (reasons.length === 0) return null;
  const reason = reasons.join('; ');
  process.stderr.write(`skipped: ${reason}\n`);
  return reason;
}
