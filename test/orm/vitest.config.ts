import { defineConfig } from 'vitest/config';

export default defineConfig({
  test: {
    isolate: false,
    experimental: { viteModuleRunner: false, nodeLoader: false },
    // These limits end a hang. They say nothing about speed.
    testTimeout: 300_000,
    hookTimeout: 120_000,
  },
});
