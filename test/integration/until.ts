/** Waits for a condition instead of a fixed time. */
export { until, type UntilOptions } from '../../src/lab/until.ts';
