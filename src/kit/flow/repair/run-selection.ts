/** Finds the runs that one repair concerns together. */
import type { Client } from '../../../client/index.ts';
import { inParallel } from '../../in-parallel.ts';
import { ServiceKeys } from '../../keys.ts';
import { findRuns } from '../record/find-runs.ts';
import type { RunFilter } from '../record/run-filter.ts';
import { isFinal, listRuns, type RunInfo } from '../record/run-list.ts';
import type { RunRecord } from '../stored/records.ts';
import { isKeylessStop } from '../stop/run-stop.ts';

export interface RepairFilter extends RunFilter {
  /** Only runs that have ended with an error, or unfinished runs that are not well. */
  readonly isFailed: boolean;
  /** Only runs that wait for an operator because this step has used no idempotency key. */
  readonly keylessStep?: string | undefined;
}

export interface SelectedRun extends RunInfo {
  /** The run has failed or was cancelled, so `settle` concerns an undo. */
  readonly hasFailed: boolean;
}

/**
 * Reads the failed or cancelled runs whose records the cluster has, the oldest first. Here, `since`
 * and `until` concern the end.
 */
export async function selectEndedRuns(client: Client, service: string, filter: RepairFilter): Promise<SelectedRun[]> {
  const { state = 'failed', isFailed, since = 0, until = Infinity, ...others } = filter;
  return (await allRuns(client, service, { ...others, state }))
    .filter((run) => since <= run.endedAt! && run.endedAt! < until && (!isFailed || run.state === 'failed'))
    .map((run) => ({ ...run, hasFailed: true }))
    .toSorted((a, b) => a.endedAt! - b.endedAt!);
}

/** Reads unfinished runs. */
export async function selectOpenRuns(client: Client, service: string, filter: RepairFilter): Promise<SelectedRun[]> {
  const { keylessStep } = filter;
  const selected = (await allRuns(client, service, filter))
    .filter(({ state, stop }) => !isFinal(state) && (keylessStep === undefined || isKeylessStop(stop, keylessStep)))
    .filter(({ state, reason }) => !filter.isFailed || (reason !== null && state !== 'held'));
  return await inParallel(selected, async (run) => {
    const { flow, id, state } = run;
    // A stuck or held run may have failed or not.
    const entry =
      state === 'stuck' || state === 'held' ? await client.get(new ServiceKeys(service).run(flow, id)) : null;
    const hasFailed =
      entry === null ? state === 'undoing' : (JSON.parse(entry.value) as RunRecord).failure !== undefined;
    return { ...run, hasFailed };
  });
}

/** Only tags use the index, since it lacks the problems that an instance of 0.10.0 has stored. */
async function allRuns(client: Client, service: string, filter: RunFilter): Promise<readonly RunInfo[]> {
  const query = { ...filter, limit: Infinity, now: Infinity };
  return (await (filter.tags === undefined ? listRuns(client, service, query) : findRuns([client], service, query)))
    .runs;
}
