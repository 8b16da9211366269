import { globSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { configDefaults, defineConfig } from 'vitest/config';

import { SkipReporter } from './test/support/skip-reporter.ts';

/** Files that count as basic beside the plain unit tests. */
const BASIC = new Set([
  'test/cmd/commands.process.test.ts',
  'test/compatibility/released-data.process.test.ts',
  'test/http/contract.cluster.test.ts',
  'test/http/coordination.cluster.test.ts',
  'test/http/kv.cluster.test.ts',
  'test/integration/smoke.process.test.ts',
  'test/sim/few-seeds.test.ts',
]);

/** Files that only `.ci/release dht` runs. Cheaper tests make the same checks with each change. */
const DHT_STEP = new Set([
  'test/integration/mixed-agents.process.test.ts',
  'test/integration/no-members.process.test.ts',
]);

/** Files that do not fit into the time of `.ci/run`. `.ci/nightly` runs them each night. */
const NIGHTLY = new Set([
  'test/integration/console-size.process.test.ts',
  'test/integration/etcd-patroni.process.test.ts',
  'test/integration/etcd-soak.process.test.ts',
  'test/integration/peers.process.test.ts',
  'test/integration/shop-outages.process.test.ts',
  'test/integration/shop-page.process.test.ts',
  'test/sim/churn.test.ts',
  'test/sim/reactions.test.ts',
]);

/**
 * Sizes of the long runs, by `--mode`. A script of package.json cannot set variables on Windows.
 */
const SIZES: Readonly<Record<string, Record<string, string>>> = {
  durability: { KVORUM_TEST_ROUNDS: '50', KVORUM_TEST_RETRY_SECONDS: '60' },
  million: { KVORUM_TEST_ROUNDS: '10', KVORUM_TEST_WRITES: '1000000' },
};

const REPLACES_MODULES = /\bvi\.(?:mock|doMock|resetModules)\(/;
const OBSERVES_PROCESS = /getHeapStatistics|oldBytesOf|memoryUsage|WeakRef|emitWarning|\('warning'/;

/** `using` is a syntax error on the Node.js 22 that runs under Wine, and Wine has no tar. */
const NOT_UNDER_WINE = /^ *(?:await )?using \w+ =|execFileSync\('tar'/m;

const sourceOf = (file: string): string => readFileSync(join(import.meta.dirname, file), 'utf8');

const COSTLY_LIST = 'test/costly-files.txt';
const COSTLY = new Set(sourceOf(COSTLY_LIST).match(/^test\S+/gm));

function projectOf(file: string): string {
  if (/^test\/(?:sim|suites\/fuzz)\//.test(file)) return 'sim';
  if (file.startsWith('test/integration/shop')) return 'shop';
  if (file.startsWith('test/integration/')) return 'integration';
  const source = sourceOf(file);
  if (REPLACES_MODULES.test(source)) return 'mocked';
  return OBSERVES_PROCESS.test(source) ? 'isolated' : 'unit';
}

/** `npm test` runs the basic files that are not costly. The run for Windows has all of them. */
function isBasic(file: string): boolean {
  return (
    BASIC.has(file) || !/^test\/(?:sim|suites\/fuzz|integration)\/|\.(?:slow|cluster|process)\.test\.ts$/.test(file)
  );
}

function isSelected(file: string, mode: string): boolean {
  if (mode === 'dht' || DHT_STEP.has(file)) return mode === 'dht' && DHT_STEP.has(file);
  if (mode === 'wine')
    return file.startsWith('test/suites/platforms/') || (isBasic(file) && !NOT_UNDER_WINE.test(sourceOf(file)));
  if (!['quick', 'rest', 'nightly'].includes(mode)) return true;
  if (NIGHTLY.has(file)) return mode === 'nightly';
  return mode === (isBasic(file) && !COSTLY.has(file) ? 'quick' : 'rest');
}

/**
 * Six projects. The modes `quick` (`npm test`), `rest` (`.ci/run`) and `nightly` divide their files
 * into three parts. `--mode wine` selects those of `.ci/release windows`.
 * - unit: one module, or a few nodes in this process. A worker loads each module once for all its
 *   files, with the loader of Node.js, so a test must restore every global that it changes.
 * - isolated: unit tests that observe the heap or the warnings. Each file gets its own worker.
 * - mocked: unit tests that replace modules. They also need the slower loader of Vite.
 * - sim: whole clusters on simulated time, disk and network; seeded.
 * - integration: real node processes on loopback.
 * - shop: the example shop, last and alone. Each of its processes has its own session, and Linux
 *   divides the CPU between sessions. All other tests together would get a tenth.
 */
export default defineConfig(({ mode }) => {
  const found = globSync('test/**/*.test.ts', { cwd: import.meta.dirname, exclude: ['test/suites/orm'] });
  const all = found.map((file) => file.replaceAll('\\', '/'));
  const files = all.filter((file) => isSelected(file, mode));
  const gone = [...BASIC, ...COSTLY, ...NIGHTLY].filter((file) => !all.includes(file));
  if (gone.length > 0) throw new Error(`vitest.config.ts or ${COSTLY_LIST} names missing files: ${gone.join(', ')}`);
  const project = (name: string, options: object) => ({
    extends: true as const,
    test: { name, include: files.filter((file) => projectOf(file) === name), ...options },
  });
  return {
    test: {
      globalSetup: 'test/support/global-setup.ts',
      setupFiles: 'test/support/own-options.ts',
      reporters: [...configDefaults.reporters, new SkipReporter()],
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
      testTimeout: 30_000,
      hookTimeout: 30_000,
      projects: [
        project('unit', { isolate: false }),
        project('isolated', {}),
        project('mocked', { experimental: { viteModuleRunner: true } }),
        project('sim', { testTimeout: 60_000 }),
        project('integration', { testTimeout: 120_000, hookTimeout: 60_000 }),
        project('shop', { testTimeout: 120_000, hookTimeout: 60_000, maxWorkers: 1, sequence: { groupOrder: 1 } }),
      ],
    },
  };
});
