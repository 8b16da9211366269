/**
 * Scenario: one sequence of failures with real processes, and the conditions that must hold in the
 * end.
 */
import type { Lab } from '../../../../src/lab/types.ts';
import type { Stage } from './stage.ts';

export interface Scenario {
  /** Number in the list that every release passes. */
  readonly number: number;
  readonly name: string;
  readonly about: string;
  /** Default 3. */
  readonly nodes?: number;
  /** Additional arguments of every node. */
  readonly args?: readonly string[];
  /** Seeded defects that the scenario can run with, and has to find. */
  readonly defects?: readonly string[];
  /** null if the scenario can run here, otherwise the reason for `skipped: reason`. */
  probe(): Promise<string | null>;
  /** Runs before the first start of the nodes. `dispose` reverts it. */
  prepare?(lab: Lab): Promise<void>;
  dispose?(lab: Lab): Promise<void>;
  /** All nodes serve at the start. Afterwards the stage heals all faults and runs the checks. */
  run(stage: Stage): Promise<void>;
}

export const everywhere = async (): Promise<null> => await Promise.resolve(null);
