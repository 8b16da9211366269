/** Options and results of the repairs of a `Service`, and their common implementation. */
import { checkOptions, type OptionNames } from '../../options.ts';
import type { KitContext } from '../../types.ts';
import { clientsOf, repairAcceptedRun } from '../loops/queued-runs.ts';
import { asJson, type RunName } from '../stored/records.ts';
import type { RepairResult } from './repair-calls.ts';
import type { Repair, RepairAction } from '../stored/repair-request.ts';

/** Options that all repairs of a run share. */
export interface RepairOptions {
  /**
   * Name for the record of the run, for example that of the customer or the clerk. Default: the
   * name of the service. With an access policy, the record also has the principal.
   */
  readonly author?: string | undefined;
}

/** Options of `service.cancel`. */
export interface CancelOptions extends RepairOptions {
  /** For the record and the message of the error. Up to 500 bytes. */
  readonly reason?: string | undefined;
}

/** Options of `service.settle`, which decides the outcome of a step or of its undo. */
export interface SettleOptions extends RepairOptions {
  /**
   * Name of the step, as `run` shows it. If the run has failed, or is held after an irreversible
   * step, the undo of the step is settled, unless you give `result` or `withoutEffect`.
   */
  readonly step: string;
  /** The step has taken effect with this result. The flow gets it, or in a failed run the undo. */
  readonly result?: unknown;
  /** The step has had no effect, and can no longer have one. The flow gets its last error. */
  readonly withoutEffect?: boolean | undefined;
  /** Work that replaces the step or undo. Up to 500 bytes. */
  readonly note: string;
}

/** Options of `service.restart`. */
export interface RestartOptions<Input> extends RepairOptions {
  /** Default: the input of the run. */
  readonly input?: Input | undefined;
  /** The `lastingSteps` of the run. The restart is refused unless you name them all. */
  readonly repeat?: readonly string[] | undefined;
}

const OPTIONS = {
  cancel: { author: true, reason: true } satisfies OptionNames<CancelOptions>,
  retry: { author: true } satisfies OptionNames<RepairOptions>,
  undo: { author: true } satisfies OptionNames<RepairOptions>,
  settle: {
    author: true,
    step: true,
    result: true,
    withoutEffect: true,
    note: true,
  } satisfies OptionNames<SettleOptions>,
  restart: { author: true, input: true, repeat: true } satisfies OptionNames<RestartOptions<unknown>>,
};

export async function repairOwnRun(
  context: KitContext,
  action: RepairAction,
  run: RunName,
  options: RepairOptions & { readonly input?: unknown; readonly result?: unknown },
): Promise<RepairResult> {
  checkOptions<RepairOptions>(action, options, OPTIONS[action]);
  const { service, environment } = context;
  const { author = service, input, result, ...fields } = options;
  // Before the first await: the caller may change its objects.
  const values = { result: asJson('result', result), ...(input !== undefined && { input: asJson('input', input) }) };
  // `repairRun` validates the other fields.
  const repair = { action, ...fields, ...values } as Repair;
  return await repairAcceptedRun(clientsOf(context), { service, ...run }, repair, { author, environment });
}
