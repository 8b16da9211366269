/**
 * Reads a page of open and ended runs, the newest start first (ADR 0110). Also runs in a browser.
 *
 * An order may have failed, been restarted, and be open again. Its old row in the database and an
 * old key of the index then both say `failed`. So each source only suggests runs, and the present
 * state of a run alone decides whether it matches, and where it is listed.
 *
 * The position of a run is `INVERTED_TIME/FLOW/ID`, as in the keys of the index. Positions are
 * ASCII, so JavaScript and the cluster sort them alike.
 */
import { inParallel } from '../../in-parallel.ts';
import { joined, ServiceKeys } from '../../keys.ts';
import type { RunName } from '../stored/records.ts';
import type { RunSummary } from '../stored/run-description.ts';
import { invertedTime, termPrefix } from '../stored/run-labels.ts';
import { matches, matchesName, type RunFilter } from './run-filter.ts';
import { endedInfo, openInfo, withChildren, type RunInfo } from './run-list.ts';
import { decoded, RunScan, type ScannedRun, type SpanReader } from './run-scan.ts';

/** Part of a `Client` that a page needs. The console has its own. */
export interface PageReader extends SpanReader {
  /** Reads up to 128 keys. A missing key gives undefined. */
  values(keys: readonly string[]): Promise<readonly (string | undefined)[]>;
}

/** Suggests the next positions behind `after` in their order, about `count` of them. */
export type RunSource = (
  after: string,
  count: number,
) => Promise<{ readonly positions: readonly string[]; readonly hasMore: boolean }>;

export interface PageQuery extends RunFilter {
  readonly limit: number;
  /** Position of the last run of the previous page. */
  readonly after?: string | undefined;
}

export interface FoundRuns {
  readonly runs: readonly RunInfo[];
  readonly hasMore: boolean;
}

/** Most positions of one round: a page of keys. */
const MAX_ROUND = 1000;
const KEYS_AT_ONCE = 128;

export function positionOf({ flow, id, startedAt }: Pick<RunSummary, 'flow' | 'id' | 'startedAt'>): string {
  return `${invertedTime(startedAt ?? 0)}/${joined(flow, id)}`;
}

export function newestFirst(runs: Iterable<RunInfo>): RunInfo[] {
  const byPosition = new Map(Array.from(runs, (run) => [positionOf(run), run]));
  return [...byPosition.keys()].toSorted().map((position) => byPosition.get(position)!);
}

/** `read` resolves with the present state of those runs that exist. */
export async function readPage(
  sources: readonly RunSource[],
  read: (names: readonly RunName[]) => Promise<readonly RunInfo[]>,
  query: PageQuery,
): Promise<FoundRuns> {
  const { limit, after = '', since = 0, until } = query;
  const end = invertedTime(since - 1);
  const found = new Map<string, RunInfo>();
  /** Invariant: each position up to this one that a source suggests has been looked at. */
  let reached = [after, until === undefined ? '' : invertedTime(until - 1)].toSorted()[1]!;
  for (let count = limit + 1; ; count *= 2) {
    count = Math.min(count, MAX_ROUND);
    const lists = [];
    // In turn, since a run gets its row before it leaves the cluster.
    for (const source of sources) lists.push(await source(reached, count));
    const all = [...new Set(lists.flatMap(({ positions }) => positions))].toSorted();
    const lasts = lists.flatMap(({ positions, hasMore }) => (hasMore ? positions.slice(-1) : []));
    reached = [end, all[count] === undefined ? end : all[count - 1]!, ...lasts].toSorted()[0]!;
    const names = all.filter((position) => position <= reached).map(nameAt);
    for (const run of await read(names.filter((name) => matchesName(name, query)))) {
      if (matches(run, query) && positionOf(run) > after) found.set(joined(run.flow, run.id), run);
    }
    if (reached !== end && found.size <= limit) continue;
    // An unread run may belong before a run whose position is not reached.
    const runs = newestFirst(found.values()).filter((run) => positionOf(run) <= reached);
    if (reached === end || runs.length > limit) return { runs: runs.slice(0, limit), hasMore: runs.length > limit };
  }
}

/** Suggests the runs that the index in the cluster has for a term. */
export function indexSource(reader: SpanReader, service: string, term: string): RunSource {
  const prefix = termPrefix(new ServiceKeys(service), term);
  return async (after, limit) => {
    const { entries, nextCursor } = await reader.keys({ start: `${prefix}${after}\0`, end: `${prefix}~`, limit });
    return { positions: entries.map(({ key }) => key.slice(prefix.length)), hasMore: nextCursor !== null };
  };
}

/** Reads those of the runs that the cluster has. Only an open run needs a request of its own. */
export async function readInfos(reader: PageReader, service: string, names: readonly RunName[]): Promise<RunInfo[]> {
  const keys = new ServiceKeys(service);
  const infos: RunInfo[] = [];
  const open: RunName[] = [];
  for (let at = 0; at < names.length; at += KEYS_AT_ONCE) {
    const batch = names.slice(at, at + KEYS_AT_ONCE);
    const records = await reader.values(batch.map(({ flow, id }) => keys.run(flow, id)));
    open.push(...batch.filter((_, i) => records[i] !== undefined));
    // After the records: one commit deletes a run and stores its result.
    const others = batch.filter((_, i) => records[i] === undefined);
    const results =
      others.length === 0 ? [] : await reader.values(others.map(({ flow, id }) => keys.finished(flow, id)));
    infos.push(...results.flatMap((result, i) => (result === undefined ? [] : endedInfo(others[i]!, result))));
  }
  const scan = new RunScan(reader, service, undefined);
  const ended: RunName[] = [];
  await inParallel(open, async (name) => {
    let run = null as ScannedRun | null;
    await scan.open((each) => Boolean((run = each)), keys.run(name.flow, name.id));
    if (run === null) ended.push(name);
    else infos.push(await withChildren(reader, keys, openInfo(run)));
  });
  return ended.length === 0 ? infos : [...infos, ...(await readInfos(reader, service, ended))];
}

function nameAt(position: string): RunName {
  const [, flow = '', id = ''] = position.split('/').map(decoded);
  return { flow, id };
}
