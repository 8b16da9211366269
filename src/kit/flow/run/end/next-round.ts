/** Decides with which version and input a run continues as new. */
import { hasAskedForTurn } from '../../loops/restarted-run.ts';
import type { Journal } from '../../stored/journal.ts';
import { inputVersionOf } from '../../stored/records.ts';
import { currentInput } from '../replay/flow-input.ts';
import type { DeclaredFlow } from '../run-types.ts';

export interface NextRound {
  /** Argument of `continueAsNew`. The idempotency keys depend on it, and not on `migrate`. */
  readonly state: unknown;
  readonly input: unknown;
  readonly flowVersion: number;
}

/** Throws if the state does not fit, while the run still has its journal. */
export function nextRoundOf(flow: DeclaredFlow, journal: Journal, state: unknown): NextRound {
  const { flowVersion: own = 1, run } = journal.record;
  // The wait for a turn passes on the input of a restart, which is treated like that of a start.
  const isStart = hasAskedForTurn(journal);
  const from = isStart ? inputVersionOf(journal.record) || flow.version : own;
  // After a rollback, the current version may not understand the state.
  const keepsVersion = isStart ? flow.earlier.has(from) || !flow.migrate.has(from) : from > flow.version;
  if (keepsVersion) return { state, input: state, flowVersion: from };
  const { input = state } = currentInput(flow, { run, input: state }, from).fields ?? {};
  return { state, input, flowVersion: flow.version };
}
