/** Runs of flows, from the keys that `kvorum/kit` stores them under. */
import { indexSource, isFinal, listRuns, readInfos, readPage, ServiceKeys } from '../../src/kit/browser-tools.ts';
import type { PageReader, RunInfo, RunList, RunState, SpanReader } from '../../src/kit/browser-tools.ts';
import { parsedRecord, visitRecords } from './run-records.ts';
import type { Entry, ListKeys } from './types.ts';

export interface RunsQuery {
  /** Undefined for all unfinished runs. */
  readonly state: RunState | undefined;
  readonly limit: number;
  readonly now: number;
  readonly flow?: string | undefined;
  /** Beginning of the ids. */
  readonly idPrefix?: string | undefined;
}

export interface CountedRuns extends Pick<RunList, 'runs' | 'counts'> {
  /** False: there are more runs than `counts` has. */
  readonly isComplete: boolean;
}

/** Limits one read to 150 full pages, 600 requests and 75 MB. The cluster keeps 100,000 records. */
const MAX_KEYS = 150_000;
/** Limits the count of the waiting runs. A page has 500 runs or more. */
const MAX_COUNTED_PAGES = 100;

/** Reads the first runs in a state, and the numbers of all unfinished, or of all ended runs. */
export async function readRuns(list: ListKeys, service: string, query: RunsQuery): Promise<CountedRuns> {
  const keys = new ServiceKeys(service);
  // The count of the waiting runs below knows no filter, so a filtered list reads them.
  const now = (query.flow ?? query.idPrefix) === undefined ? query.now : Infinity;
  const found = await listRuns(spanReaderOf(list), service, { ...query, now, withDetails: query, maxKeys: MAX_KEYS });
  const flows = isFinal(query.state) ? null : await readFlows(list, keys);
  const runs = found.runs.map((run) => withMissingFlow(run, flows));
  const { counts, uncounted } = found;
  if (uncounted !== 'waiting') return { runs, counts, isComplete: uncounted === 'none' };
  let total = 0;
  const isComplete = await visitRecords(list, keys.allRuns, { keysOnly: true, maxPages: MAX_COUNTED_PAGES }, () => {
    total++;
  });
  const { waiting = 0 } = counts;
  return { runs, counts: { ...counts, waiting: waiting + Math.max(0, total - totalOf(counts)) }, isComplete };
}

/** Reads the newest runs with the tag `NAME=VALUE`, and counts only these. Without a state: all. */
export async function readTaggedRuns(
  list: ListKeys,
  values: PageReader['values'],
  service: string,
  tag: string,
  query: RunsQuery,
): Promise<CountedRuns> {
  const reader = { ...spanReaderOf(list), values };
  const [name = ''] = tag.split('=');
  const { runs, hasMore } = await readPage(
    [indexSource(reader, service, tag)],
    (names) => readInfos(reader, service, names),
    {
      ...query,
      tags: { [name]: tag.slice(name.length + 1) },
    },
  );
  const counts: Partial<Record<RunState, number>> = {};
  for (const { state } of runs) counts[state] = (counts[state] ?? 0) + 1;
  return { runs, counts, isComplete: !hasMore };
}

export function spanReaderOf(list: ListKeys): SpanReader {
  return {
    list: (span) => list({ ...span }),
    keys: (span) => list({ ...span, keysOnly: 'true' }),
    count: async (span) => (await list({ ...span, countOnly: 'true' })).count,
  };
}

export function totalOf(counts: RunList['counts']): number {
  return Object.values(counts).reduce((sum, each) => sum + each, 0);
}

async function readFlows(list: ListKeys, { declaration: key }: ServiceKeys): Promise<readonly unknown[] | null> {
  return declaredFlows((await list({ start: key, end: `${key}\0` })).entries[0] ?? null);
}

/** Returns the flows in the declaration of a service; null if it has no declaration. */
function declaredFlows(entry: Pick<Entry, 'value'> | null): readonly unknown[] | null {
  const { flows }: { readonly flows?: unknown } = parsedRecord(entry?.value ?? '') ?? {};
  return Array.isArray(flows) ? flows : null;
}

/** A waiting run of a removed flow is held only when it wakes. Until then, its reason says so. */
function withMissingFlow(run: RunInfo, flows: readonly unknown[] | null): RunInfo {
  if (flows === null || run.reason !== null || flows.includes(run.flow)) return run;
  return { ...run, reason: 'The version that started last does not have this flow' };
}
