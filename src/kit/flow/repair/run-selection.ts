/** Finds the runs that one repair concerns together. */
import type { Client } from '../../../client/index.ts';
import { inParallel } from '../../in-parallel.ts';
import { ServiceKeys } from '../../keys.ts';
import { finalState, lastingStepsOf } from '../record/describe-run.ts';
import type { RunState } from '../stored/run-description.ts';
import { listRuns } from '../record/run-list.ts';
import type { FinishedRun, RunName, RunRecord } from '../stored/records.ts';
import { isKeylessStop } from '../stop/run-stop.ts';

export interface RunFilter {
  readonly flow?: string | undefined;
  readonly state?: RunState | undefined;
  /** Only runs that have ended with an error, or unfinished runs that are not well. */
  readonly isFailed: boolean;
  /** Earliest end of a finished run, or start of an unfinished run, in milliseconds since 1970. */
  readonly since?: number | undefined;
  /** Only runs that wait for an operator because this step has used no idempotency key. */
  readonly keylessStep?: string | undefined;
}

export interface SelectedRun extends RunName {
  readonly state: RunState;
  readonly startedAt: number | null;
  /** Of an ended run: see `RunDescription`. */
  readonly lastingSteps?: readonly string[];
  /** The run has failed or was cancelled, so `settle` concerns an undo. */
  readonly hasFailed: boolean;
  /** The error of a finished run, or why an unfinished run is not well. */
  readonly reason: string | null;
}

/** Reads the failed and cancelled runs whose records the cluster has, the oldest first. */
export async function selectEndedRuns(client: Client, service: string, filter: RunFilter): Promise<SelectedRun[]> {
  const prefix = new ServiceKeys(service).allResults;
  const found: (readonly [at: number, run: SelectedRun])[] = [];
  for await (const { key, value } of client.entries({ prefix })) {
    const [, flow = '', id = ''] = key.slice(prefix.length).split('/').map(decodeURIComponent);
    if (flow !== (filter.flow ?? flow)) continue;
    const record = JSON.parse(value) as FinishedRun;
    const { at, error, started = null } = record;
    const state = finalState(record);
    if (error === undefined || state !== (filter.state ?? state) || (filter.isFailed && state !== 'failed')) continue;
    if (at < (filter.since ?? 0)) continue;
    found.push([
      at,
      {
        flow,
        id,
        state,
        startedAt: started,
        hasFailed: true,
        reason: error.message,
        lastingSteps: lastingStepsOf(record),
      },
    ]);
  }
  return found.toSorted(([a], [b]) => a - b).map(([, run]) => run);
}

/** Reads unfinished runs. */
export async function selectOpenRuns(client: Client, service: string, filter: RunFilter): Promise<SelectedRun[]> {
  const { runs } = await listRuns(client, service, {
    flow: filter.flow,
    state: filter.state,
    limit: Infinity,
    now: Infinity,
  });
  const { keylessStep } = filter;
  const selected = runs
    .filter(({ stop }) => keylessStep === undefined || isKeylessStop(stop, keylessStep))
    .filter(({ state, reason }) => !filter.isFailed || (reason !== null && state !== 'held'))
    .filter(({ startedAt }) => (startedAt ?? 0) >= (filter.since ?? 0));
  return await inParallel(selected, async ({ flow, id, state, startedAt, reason }) => {
    // A stuck or held run may have failed or not.
    const entry =
      state === 'stuck' || state === 'held' ? await client.get(new ServiceKeys(service).run(flow, id)) : null;
    const hasFailed =
      entry === null ? state === 'undoing' : (JSON.parse(entry.value) as RunRecord).failure !== undefined;
    return { flow, id, state, startedAt, hasFailed, reason };
  });
}
