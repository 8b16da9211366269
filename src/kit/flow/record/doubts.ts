/**
 * A doubt is a point at which a run could repeat or lose an effect, and therefore does not go on.
 * It is reported by a warning and a metric.
 */
import type { KitContext } from '../../types.ts';
import type { RunName } from '../stored/records.ts';

const CAUSES = {
  unknown_outcome: 'may have taken effect. The run is stuck until the outcome is known',
  repeated_id: 'has finished before, and is started again. The start has no effect',
  late_copy:
    'has waited a second for the database to store its copy. Nothing is lost: the run pauses, and continues ' +
    'automatically when the database responds. If this recurs, check the load of the database, its locks and your pool',
};

export const DOUBT_CAUSES = Object.keys(CAUSES);

/** Counter of a service, which its cells share → causes and flows that have had their warning. */
const warnings = new WeakMap<object, Set<string>>();

/** `call`: the step or undo that is in doubt, unless that is the whole run. */
export function reportDoubt(
  { environment, metrics, service }: KitContext,
  cause: keyof typeof CAUSES,
  { flow, id }: RunName,
  call?: string,
): void {
  metrics.doubts.inc({ flow, cause });
  if (environment.onDoubt !== undefined) return environment.onDoubt(cause, id);
  const warned = warnings.getOrInsert(metrics.doubts, new Set());
  if (warned.has(`${cause} ${flow}`)) return;
  warned.add(`${cause} ${flow}`);
  const subject = `${call === undefined ? '' : `${call} of `}the run ${JSON.stringify(id)}`;
  const message = `service ${service}, flow ${flow}: ${subject} ${CAUSES[cause]}. Further runs are only counted`;
  process.emitWarning(message, { type: 'KvorumWarning', code: `KVORUM_${cause.toUpperCase()}` });
}
