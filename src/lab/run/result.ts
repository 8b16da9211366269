/** Result of a run, as written to verdict.json. */
import type { FaultRecord } from '../faults/fault-log.ts';

/**
 * - `violation`: a promise was broken
 * - `void`: too little happened, or a check did not finish, so the run proves nothing
 * - `error`: the lab itself failed
 */
export type RunVerdict = 'ok' | 'violation' | 'void' | 'error';

export interface WorkloadResult {
  readonly name: string;
  readonly about: string;
  readonly model: string;
  readonly operations: number;
  readonly ok: number;
  readonly fail: number;
  readonly unknown: number;
  readonly keys: number;
  readonly verdict: 'ok' | 'bad' | 'unknown';
  readonly reason: string | null;
  readonly checkMs: number;
  /** Path in the output directory. */
  readonly file: string;
  /** Path in the output directory; null if the part is correct. */
  readonly picture: string | null;
  /** Additional figures; null if there are none. */
  readonly figures: string | null;
}

export interface NemesisResult {
  readonly name: string;
  readonly about: string;
  /** Reason why the fault could not be injected here; null if it could. */
  readonly skipped: string | null;
  readonly injected: number;
  /** Number of times that the fault could not be applied. */
  readonly passed: number;
}

export interface RunResult {
  readonly verdict: RunVerdict;
  /** One plain sentence on what went wrong, or on what was shown. */
  readonly summary: string;
  /** Lines that name the injected faults and the checks; empty unless the verdict is `ok`. */
  readonly coverage: readonly string[];
  readonly violations: readonly string[];
  readonly voids: readonly string[];
  readonly errors: readonly string[];
  readonly seed: number;
  /** UTC. */
  readonly date: string;
  readonly loadMs: number;
  readonly ok: number;
  readonly fail: number;
  readonly unknown: number;
  readonly endings: Readonly<Record<string, number>>;
  readonly workloads: readonly WorkloadResult[];
  readonly nemeses: readonly NemesisResult[];
  readonly faults: readonly FaultRecord[];
}
