/** The filter that all lists of runs share. Also runs in a browser. */
import type { RunState, RunSummary, RunTags } from '../stored/run-description.ts';

/** A run must match each field. See `RunsOptions`. */
export interface RunFilter {
  readonly flow?: string | undefined;
  readonly state?: RunState | undefined;
  readonly tags?: RunTags | undefined;
  readonly idPrefix?: string | undefined;
  /** since <= startedAt < until, in whole milliseconds since 1970. */
  readonly since?: number | undefined;
  readonly until?: number | undefined;
}

export function matchesName(run: Pick<RunSummary, 'flow' | 'id'>, { flow, idPrefix = '' }: RunFilter): boolean {
  return run.flow === (flow ?? run.flow) && run.id.startsWith(idPrefix);
}

export function matches(run: RunSummary, filter: RunFilter): boolean {
  const { state = run.state, tags = {}, since = 0, until = Infinity } = filter;
  const at = run.startedAt ?? 0;
  const hasTags = Object.entries(tags).every(([name, value]) => run.tags?.[name] === value);
  return matchesName(run, filter) && run.state === state && hasTags && since <= at && at < until;
}
