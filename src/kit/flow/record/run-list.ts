/** Lists and counts the runs of a service, for the command line and the console. */
import { messageOf } from '../../../errors.ts';
import { inParallel } from '../../in-parallel.ts';
import { ServiceKeys } from '../../keys.ts';
import { CallKeys } from '../stored/child-keys.ts';
import type { FinishedRun, RunName } from '../stored/records.ts';
import { haltOf } from '../stop/stored-stop.ts';
import { withInnermostCause } from '../../calls/error-text.ts';
import { describeFinishedRun, hasOpenList, isOpenWait, labelsOf, reasonOf, stateOf } from './describe-run.ts';
import type { NamedEntry, OpenRun } from './describe-run.ts';
import { openRunOf } from './read-run.ts';
import type { RunDescription, RunState, RunSummary } from '../stored/run-description.ts';
import { matches, type RunFilter } from './run-filter.ts';
import { RunScan, type ScannedRun, type SpanReader } from './run-scan.ts';

export interface RunInfo extends RunSummary {
  /** Messages that the run waits for. */
  readonly messages: readonly string[];
  /** Step that finished last. Null if there is none. */
  readonly lastStep: string | null;
  /**
   * Time at which an unfinished run reached its place: the last step ended, or the first of its
   * waits began. Milliseconds since 1970. Null if it is not known.
   */
  readonly placeSince: number | null;
  /** Time at which the next wait ends, in milliseconds since 1970. Null if no wait has a time. */
  readonly due: number | null;
  /** Of a failed or cancelled run: see `RunDescription`. */
  readonly lastingSteps?: readonly string[];
  /** With `withDetails`: names of the open sleeps that have one. */
  readonly sleeps?: readonly string[];
  /** With `withDetails`: the run has not begun, or its time is over and it has not continued. */
  readonly isQueued?: true;
}

/** Without a `state`, all unfinished runs match. Filters other than `flow` need `now: Infinity`. */
export interface ListRunsOptions extends RunFilter {
  /** Adds `sleeps` and `isQueued`, as of this time. */
  readonly withDetails?: { readonly now: number };
  /** Largest number of runs. */
  readonly limit: number;
  /**
   * Milliseconds since 1970. Runs whose timers are due later are taken to wait. With `Infinity`,
   * all runs are read, so the answer depends on no clock.
   */
  readonly now: number;
  /** Limits the work: see `RunScan`. Default: no limit. */
  readonly maxKeys?: number;
}

export interface RunList {
  /** In the order of `mostUrgentFirst`. */
  readonly runs: readonly RunInfo[];
  /** There are more than `limit` runs. */
  readonly hasMore: boolean;
  /** Numbers of the unfinished runs, or else of the ended runs, whatever state was wanted. */
  readonly counts: Readonly<Partial<Record<RunState, number>>>;
  /** Runs that `counts` lacks: none, only runs that wait, or any because of `maxKeys`. */
  readonly uncounted: 'none' | 'waiting' | 'any';
}

export const OPEN_STATES = ['held', 'stuck', 'undoing', 'running', 'waiting'] as const;
export const FINAL_STATES = ['finished', 'failed', 'cancelled'] as const;

/** The clocks of the owner and of the caller may differ. */
const CLOCK_MARGIN_MS = 60_000;
/** Time within which an owner with a free slot continues a due run. */
const WAKE_MS = 2000;
/** Ids of the open calls of a run with `children`. No list shows them. */
const CALLS = new WeakMap<RunInfo, readonly string[]>();
const EMPTY = {
  messages: [],
  lastStep: null,
  placeSince: null,
  startedAt: null,
  endedAt: null,
  due: null,
  reason: null,
} as const;

export function isFinal(state: RunState | undefined): boolean {
  return FINAL_STATES.some((each) => each === state);
}

/**
 * Reads the first `limit` runs, and keeps no more than twice as many in memory. If most runs only
 * wait, it reads of those just enough to fill the list.
 */
export async function listRuns(
  reader: SpanReader,
  service: string,
  { state, limit, now, maxKeys, withDetails, ...filter }: ListRunsOptions,
): Promise<RunList> {
  const scan = new RunScan(reader, service, filter.flow, maxKeys);
  const counts: Partial<Record<RunState, number>> = {};
  let runs: RunInfo[] = [];
  const keep = (run: RunInfo): void => {
    if (run.state === (state ?? run.state)) runs.push(run);
    // One more than the limit, to know whether there are more.
    if (runs.length > 2 * limit) runs = mostUrgentFirst(runs).slice(0, limit + 1);
  };
  const add = (run: RunInfo): void => {
    if (!matches(run, filter)) return;
    counts[run.state] = (counts[run.state] ?? 0) + 1;
    keep(run);
  };
  let hasReadAll = true;
  if (isFinal(state)) await scan.ended((name, record) => add(endedInfo(name, record)));
  else hasReadAll = await scan.busy(now + CLOCK_MARGIN_MS, (run) => add(openInfo(run, withDetails?.now)));
  const uncounted = scan.isCut ? 'any' : hasReadAll ? 'none' : 'waiting';
  if (!hasReadAll && runs.length <= limit && (state ?? 'waiting') === 'waiting') {
    const listed = new Set(runs.map(nameOf));
    await scan.open((run) => {
      if (!listed.has(nameOf(run))) keep(openInfo(run, withDetails?.now));
      return runs.length <= limit;
    });
  }
  const keys = new ServiceKeys(service);
  const first = await inParallel(mostUrgentFirst(runs).slice(0, limit), (run) => withChildren(reader, keys, run));
  return { runs: first, hasMore: runs.length > limit, counts, uncounted };
}

/**
 * Sorts unfinished runs: first the held and stuck ones, then those with another reason, and those
 * that only wait last. Of ended runs, the newest comes first.
 */
export function mostUrgentFirst(runs: readonly RunInfo[]): RunInfo[] {
  const rankOf = ({ state, reason }: RunInfo): number =>
    state === 'held' ? 0 : state === 'stuck' ? 1 : reason !== null ? 2 : state === 'waiting' ? 4 : 3;
  return runs.toSorted((a, b) => (b.endedAt ?? 0) - (a.endedAt ?? 0) || rankOf(a) - rankOf(b));
}

function nameOf({ flow, id }: RunName): string {
  return JSON.stringify([flow, id]);
}

/** Counts the children that have ended, with one request for each open call. */
export async function withChildren(reader: SpanReader, keys: ServiceKeys, run: RunInfo): Promise<RunInfo> {
  let ended = 0;
  for (const call of CALLS.get(run) ?? []) {
    ended += await reader.count({ prefix: new CallKeys(keys.run(run.flow, run.id), call).outcomes });
  }
  return run.children === undefined ? run : { ...run, children: { ...run.children, ended } };
}

/** `children.ended` is 0 until `withChildren` counts it. */
export function openInfo({ flow, id, values }: ScannedRun, now?: number): RunInfo {
  try {
    const run = openRunOf(values);
    const place = placeOf(run);
    const calls = run.entries.flatMap(([, entry]) => (hasOpenList(entry) ? entry.children! : []));
    const count = calls.reduce((sum, call) => sum + call.count, 0);
    const details = now !== undefined && detailsOf(run, place, now);
    const info = {
      flow,
      id,
      ...place,
      ...labelsOf(run.labels),
      ...details,
      ...(count > 0 && { children: { count, ended: 0 } }),
    };
    if (count > 0)
      CALLS.set(
        info,
        calls.map(({ call }) => call),
      );
    return info;
  } catch (error) {
    return unreadable({ flow, id }, 'stuck', error);
  }
}

function placeOf(run: OpenRun): Omit<RunInfo, keyof RunName> {
  const { record, entries } = run;
  // A run that has failed or is cancelled has given up its waits.
  const waits = record.failure === undefined ? entries.filter(([, entry]) => isOpenWait(entry)) : [];
  const dues = waits.flatMap(([, { due }]) => due ?? []);
  const last = lastStep(entries);
  const state = stateOf(run);
  const stop = haltOf(run.record)?.stop;
  const reached = state === 'waiting' ? waits.map(([, wait]) => wait.at) : [last === null ? record.at : last[1].end];
  return {
    state,
    // The name of a wait is `wait/MESSAGE/NUMBER`.
    messages: waits.flatMap(([name, { type }]) => (type === 'message' ? decodeURIComponent(name.split('/')[1]!) : [])),
    lastStep: last === null ? null : decodeURIComponent(last[0]),
    placeSince: reached.includes(undefined) ? null : Math.min(...reached.map(Number)),
    startedAt: record.at ?? null,
    endedAt: null,
    due: dues.length === 0 ? null : Math.min(...dues),
    reason: reasonOf(run),
    ...(stop !== undefined && { stop }),
  };
}

function detailsOf(
  { record, entries }: OpenRun,
  { state, due }: Pick<RunInfo, 'state' | 'due'>,
  now: number,
): Pick<RunInfo, 'sleeps' | 'isQueued'> {
  const open = entries.filter(([, entry]) => isOpenWait(entry));
  const sleeps = open.flatMap(([name, { type }]) =>
    type === 'sleep' ? (sleepName(decodeURIComponent(name)) ?? []) : [],
  );
  // Only with such a `startVersion` does an empty journal mean "not begun": see `startFields`.
  const isUnbegun = entries.length === 0 && record.flowVersion === undefined && (record.startVersion ?? 1) !== 1;
  const isQueued = state === 'running' ? isUnbegun : state === 'waiting' && (due ?? Infinity) < now - WAKE_MS;
  return { ...(sleeps.length > 0 && { sleeps }), ...(isQueued && { isQueued }) };
}

/** Returns NAME of `sleep/NAME`. Null for a sleep that has only a number. */
export function sleepName(name: string): string | null {
  return /^sleep\/(?!\d+$)(.+)$/su.exec(name)?.[1] ?? null;
}

function lastStep(entries: readonly NamedEntry[]): NamedEntry | null {
  const steps = entries.filter(([, { type, order }]) => (type === 'step' || type === 'tx') && order !== undefined);
  return steps.toSorted(([, a], [, b]) => (b.order ?? 0) - (a.order ?? 0))[0] ?? null;
}

export function endedInfo(name: RunName, record: string): RunInfo {
  try {
    return infoOfEnded(describeFinishedRun(name, JSON.parse(record) as FinishedRun));
  } catch (error) {
    return unreadable(name, 'failed', error);
  }
}

export function infoOfEnded(run: RunDescription): RunInfo {
  const { flow, id, state, startedAt, endedAt, error, steps, lastingSteps } = run;
  const last = steps.findLast((step) => (step.type === 'step' || step.type === 'tx') && step.state !== 'abandoned');
  return {
    flow,
    id,
    state,
    ...EMPTY,
    lastStep: last?.name ?? null,
    startedAt,
    endedAt,
    reason: error === null ? null : withInnermostCause(error),
    ...labelsOf(run),
    ...(lastingSteps && { lastingSteps }),
  };
}

/** One damaged run must not hide the others. */
function unreadable(name: RunName, state: RunState, error: unknown): RunInfo {
  return { ...name, state, ...EMPTY, reason: `its keys have values that the kit has not written: ${messageOf(error)}` };
}
