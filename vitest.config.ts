import { globSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { configDefaults, defineConfig } from 'vitest/config';

import { DurationRecorder, DURATIONS, DurationSequencer, modeOf } from './test/support/durations.ts';
import { SkipReporter } from './test/support/skip-reporter.ts';

/**
 * Sizes of the long runs, by `--mode`. A script of package.json cannot set variables on Windows.
 */
const SIZES: Readonly<Record<string, Record<string, string>>> = {
  durability: { KVORUM_TEST_ROUNDS: '50', KVORUM_TEST_RETRY_SECONDS: '60' },
  million: { KVORUM_TEST_ROUNDS: '10', KVORUM_TEST_WRITES: '1000000' },
};

const REPLACES_MODULES = /\bvi\.(?:mock|doMock|resetModules)\(/;
const OBSERVES_PROCESS = /getHeapStatistics|oldBytesOf|memoryUsage|WeakRef|emitWarning|\('warning'/;

const sourceOf = (file: string): string => readFileSync(join(import.meta.dirname, file), 'utf8');

function projectOf(file: string): string {
  if (/^test\/(?:sim|suites\/fuzz)\//.test(file)) return 'sim';
  if (/^test\/integration\/(?:shop|docs\.)/.test(file)) return 'alone';
  if (file.startsWith('test/integration/')) return 'integration';
  const source = sourceOf(file);
  if (REPLACES_MODULES.test(source)) return 'mocked';
  return OBSERVES_PROCESS.test(source) ? 'isolated' : 'unit';
}

function isSelected(file: string, mode: string): boolean {
  return ['quick', 'rest', 'nightly', 'dht'].includes(mode) ? modeOf(file) === mode : modeOf(file) !== 'dht';
}

/**
 * Six projects. The modes `quick` (`npm test`), `rest` (`.ci/run`) and `nightly` divide their files
 * into three parts.
 * - unit: one module, or a few nodes in this process. A worker loads each module once for all its
 *   files, with the loader of Node.js, so a test must restore every global that it changes.
 * - isolated: unit tests that observe the heap or the warnings. Each file gets its own worker.
 * - mocked: unit tests that replace modules. They also need the slower loader of Vite.
 * - sim: whole clusters on simulated time, disk and network; seeded. Workers are shared as in unit.
 * - integration: real node processes on loopback. Workers are shared too.
 * - alone: files that run last, one at a time. Each process of the example shop has its own
 *   session, and Linux divides the CPU between sessions, so all other tests together would get a
 *   tenth. A program of the tutorial simulates dozens of crashes, and needs a core for that.
 */
export default defineConfig(({ mode }) => {
  const found = globSync('test/**/*.test.ts', { cwd: import.meta.dirname, exclude: ['test/suites/orm'] });
  const all = found.map((file) => file.replaceAll('\\', '/'));
  const files = all.filter((file) => isSelected(file, mode));
  const gone = [...DURATIONS.keys()].filter((file) => !all.includes(file));
  if (gone.length > 0) throw new Error(`test/durations.txt names missing files: ${gone.join(', ')}`);
  const project = (name: string, options: object) => ({
    extends: true as const,
    test: { name, include: files.filter((file) => projectOf(file) === name), ...options },
  });
  return {
    test: {
      globalSetup: 'test/support/global-setup.ts',
      reporters: [...configDefaults.reporters, new SkipReporter(), new DurationRecorder()],
      sequence: { sequencer: DurationSequencer },
      env: SIZES[mode] ?? {},
      restoreMocks: true,
      unstubEnvs: true,
      unstubGlobals: true,
      // The default leaves one core unused. Tests with processes wait for much of their time.
      maxWorkers: availableParallelism() + (mode === 'rest' ? 1 : 0),
      experimental: { viteModuleRunner: false, nodeLoader: false },
      // The default of a second is too short for a busy machine.
      expect: { poll: { timeout: 10_000 } },
      // These limits end a hang. They say nothing about speed: the workers share the machine.
      testTimeout: 300_000,
      hookTimeout: 300_000,
      projects: [
        project('unit', { isolate: false }),
        project('isolated', {}),
        project('mocked', { experimental: { viteModuleRunner: true } }),
        project('sim', { isolate: false, testTimeout: 600_000 }),
        project('integration', { isolate: false, testTimeout: 120_000, hookTimeout: 60_000 }),
        project('alone', { testTimeout: 120_000, hookTimeout: 60_000, maxWorkers: 1, sequence: { groupOrder: 1 } }),
      ],
    },
  };
});
