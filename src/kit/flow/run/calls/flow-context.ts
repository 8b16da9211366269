/**
 * Finds the run whose function makes a call, in order to report to its `onError`. Steps have other
 * contexts, so they find no run.
 */
import { observeLockRequests } from '../../../../client/locks/lock-requests.ts';
import { KvorumError } from '../../../../errors.ts';
import { currentContext } from '../../../calls/call-context.ts';
import type { DeclaredFlow } from '../run-types.ts';

interface ReportingRun {
  readonly flow: DeclaredFlow;
  report(error: unknown): void;
}

const runs = new WeakMap<object, ReportingRun>();
const flowsWithLocks = new WeakSet<DeclaredFlow>();

/** Called in the context of the flow's function, just before the function. */
export function enterFlow(run: ReportingRun): void {
  runs.set(currentContext(), run);
  observeLockRequests(reportLock);
}

/** Reports an error that the function of a flow has caught. */
export function reportInFlow(error: unknown): void {
  runs.get(currentContext())?.report(error);
}

/** A lock belongs to a process, and a run outlives its processes. */
function reportLock(lock: string): void {
  const run = runs.get(currentContext());
  if (run === undefined || flowsWithLocks.has(run.flow)) return;
  flowsWithLocks.add(run.flow);
  const message =
    `the flow takes the ${lock} outside of a step: a deploy or crash ends the lock while the run continues, so ` +
    'another run may get it. Take it inside of one step, or use oneAtATime. Further runs are not reported';
  run.report(new KvorumError('ERR_INVALID_ARGUMENT', message));
}
