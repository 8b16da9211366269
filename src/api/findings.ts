/**
 * Findings about the health of a cluster, as `kvorum doctor`, the alerts and the console show them.
 * Members have them. Agents do not.
 */

/** `warn`: the cluster works, and a person should act. `fail`: a part of it does not work. */
export type Level = 'ok' | 'warn' | 'fail';

export interface Finding {
  readonly check: string;
  readonly level: Level;
  readonly message: string;
  /** Advice, often a command. Null for `ok`. */
  readonly help: string | null;
  /** Shipped alert that fires if this lasts. Absent for `ok`, and for advice on the set-up. */
  readonly alert?: string;
}

export interface FindingSource {
  /** Asks the other members for their vitals, and judges them. Needs no leader. */
  findings(): Promise<readonly Finding[]>;
}

export function hasFindings(node: object): node is FindingSource {
  return 'findings' in node && typeof node.findings === 'function';
}
