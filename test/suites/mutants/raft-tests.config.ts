import { defineConfig } from 'vitest/config';

/**
 * Tests with which Stryker checks the Raft core: its unit tests including the scenario scripts,
 * without simulations.
 */
export default defineConfig({
  test: { include: ['test/raft/**/*.test.ts'], testTimeout: 10_000, hookTimeout: 10_000 },
});
