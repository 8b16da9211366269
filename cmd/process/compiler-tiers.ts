/** Thresholds of V8's optimizing compilers, in a process that only runs a node. */
import { setV8Flag } from './v8-flags.ts';

/**
 * Compiles functions sooner with the fast compiler (Maglev), and later with the thorough one
 * (TurboFan). Much code of a node runs once for each batch, so it stays unoptimized for seconds by
 * default, while TurboFan takes CPU from the first requests. Call it after the start, whose scan of
 * the keys needs TurboFan at once.
 */
export function tuneCompilerTiers(): void {
  // Without Maglev, as on Node.js 22, TurboFan is the only optimizing compiler.
  const variables: Readonly<Record<string, unknown>> = { ...process.config.variables };
  if (process.version.startsWith('v22.') || variables['v8_enable_maglev'] !== 1) return;
  setV8Flag('invocation-count-for-maglev', 100, 400);
  setV8Flag('minimum-invocations-after-ic-update', 50, 500);
  setV8Flag('invocation-count-for-turbofan', 20_000, 10_000);
}
