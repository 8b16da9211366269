/** The written tests whose digests are compared. They reach the rare cases that generators lack. */
import { join } from 'node:path';
import { defineConfig } from 'vitest/config';

export default defineConfig({
  test: {
    root: join(import.meta.dirname, '../../..'),
    include: ['test/{kit/flow,client}/**/*.test.ts'],
    // The last two replace modules, which needs the loader of Vite.
    exclude: ['**/*.{cluster,process}.test.ts', '**/generated/**', '**/{json-change,pages-and-puts}.test.ts'],
    runner: join(import.meta.dirname, 'observing-runner.ts'),
    experimental: { viteModuleRunner: false, nodeLoader: false },
    maxWorkers: 1,
    reporters: ['dot'],
    silent: true,
    restoreMocks: true,
    unstubEnvs: true,
    unstubGlobals: true,
    testTimeout: 600_000,
  },
});
