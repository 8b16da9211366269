import { configDefaults, defineConfig } from 'vitest/config';

import { SkipReporter } from '../../support/skip-reporter.ts';

export default defineConfig({
  test: {
    reporters: [...configDefaults.reporters, new SkipReporter()],
    isolate: false,
    experimental: { viteModuleRunner: false, nodeLoader: false },
    // These limits end a hang. They say nothing about speed.
    testTimeout: 300_000,
    hookTimeout: 120_000,
  },
});
