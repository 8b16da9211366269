/** Chooses the sources from which a page of runs is read, and checks the options of `runs`. */
import { get, type Client } from '../../../client/index.ts';
import { invalidOption } from '../../../errors.ts';
import { cellOfKey } from '../../cells/cell-place.ts';
import { nameOfFlow } from '../../flow-name.ts';
import { inParallel } from '../../in-parallel.ts';
import { checkPart, joined, ServiceKeys, SHARDS } from '../../keys.ts';
import { checkOptions } from '../../options.ts';
import type { KitContext } from '../../types.ts';
import type { RunName } from '../stored/records.ts';
import type { RunState, RunSummary, RunTags } from '../stored/run-description.ts';
import { checkTags, termOf, termPrefix } from '../stored/run-labels.ts';
import { matches, type RunFilter } from './run-filter.ts';
import type { RunHistory } from './run-history.ts';
import { endedInfo, FINAL_STATES, isFinal, OPEN_STATES, openInfo, type RunInfo } from './run-list.ts';
import { indexSource, positionOf, readInfos, readPage } from './run-pages.ts';
import type { FoundRuns, PageQuery, PageReader, RunSource } from './run-pages.ts';
import { RunScan } from './run-scan.ts';

/** Options of `service.runs`. A run must match all filters. */
export interface RunsOptions {
  /** A flow of the service, its contract, or its name. */
  readonly flow?: { readonly name: string } | string | undefined;
  readonly state?: RunState | undefined;
  /** Tags that the run must have. A value that is undefined or null is refused. */
  readonly tags?: Readonly<Record<string, string | number | boolean>> | undefined;
  /** Beginning of the id. */
  readonly idPrefix?: string | undefined;
  /** Earliest start: a date, or milliseconds since 1970. */
  readonly since?: Date | number | undefined;
  /** The run must have started before this time. */
  readonly until?: Date | number | undefined;
  /** Largest number of runs in the page, up to 1,000. Default: 50. */
  readonly limit?: number | undefined;
  /** `nextCursor` of the previous page. Pass the same filters again. */
  readonly cursor?: string | null | undefined;
}

/** A page of `service.runs`. */
export interface RunsPage {
  /** The newest start first. */
  readonly runs: readonly RunSummary[];
  /** Option `cursor` for the next page. Null if no further run matches. */
  readonly nextCursor: string | null;
}

const DEFAULT_LIMIT = 50;
const MAX_LIMIT = 1000;
const PROBLEM_STATES: readonly RunState[] = ['held', 'stuck', 'failed'];
/** Up to this many keys, reading those of all flows is less work than a request for each shard. */
const FEW_KEYS = 4000;

/** Does the work of `service.runs`. `cells`: all of the service, by index. */
export async function runsOfService(
  cells: readonly { readonly context: KitContext; readonly history: RunHistory | null }[],
  options: RunsOptions,
): Promise<RunsPage> {
  const { context, history } = cells[0]!;
  const query = queryOf(context.service, options);
  const clients = cells.map((cell) => cell.context.client);
  const found = await findRuns(clients, context.service, query, history);
  return { runs: found.runs.map(summaryOf), nextCursor: cursorAfter(found) };
}

/** `clients`: of the cluster, or of each cell. `history`: has the ended runs, if it is given. */
export async function findRuns(
  clients: readonly Client[],
  service: string,
  query: PageQuery,
  history: Pick<RunHistory, 'source' | 'readInfos'> | null = null,
): Promise<FoundRuns> {
  const readers = clients.map(readerOf);
  const term = await rarestTerm(readers[0]!, service, query);
  const sources = await Promise.all(
    readers.map(async (reader) =>
      term === undefined
        ? await scanSource(reader, service, query, history === null)
        : indexSource(reader, service, term),
    ),
  );
  const rows = query.state === undefined || isFinal(query.state) ? history : null;
  if (rows !== null) sources.push(rows.source(query, term === 'failed' ? undefined : term));
  const read = async (names: readonly RunName[]): Promise<readonly RunInfo[]> => {
    const byCell = Map.groupBy(names, ({ id }) => cellOfKey(id, readers.length));
    const lists = await Promise.all(Array.from(byCell, ([cell, own]) => readInfos(readers[cell]!, service, own)));
    const inCluster = new Set(lists.flat().map(({ flow, id }) => joined(flow, id)));
    const others = names.filter(({ flow, id }) => !inCluster.has(joined(flow, id)));
    return [...lists.flat(), ...(rows === null || others.length === 0 ? [] : await rows.readInfos(others))];
  };
  return await readPage(sources, read, query);
}

export function cursorAfter({ runs, hasMore }: FoundRuns): string | null {
  return hasMore ? Buffer.from(positionOf(runs.at(-1)!)).toString('base64url') : null;
}

/** Returns the position in a cursor. Throws ERR_INVALID_ARGUMENT. */
export function positionOfCursor(cursor: unknown): string | undefined {
  if (cursor === undefined || cursor === null) return undefined;
  const position = typeof cursor === 'string' ? Buffer.from(cursor, 'base64url').toString() : '';
  if (/^\d{16}(?:\/[\w.!~*'()%-]{1,768}){2}$/u.test(position)) return position;
  throw invalidOption('cursor', 'must be the nextCursor of a page of runs');
}

/** Unlike `checkTags`, it refuses a missing value: without that tag, all runs would match. */
export function checkTagFilter(given: unknown): RunTags {
  const tags = checkTags(given);
  const missing = Object.keys(given as object).find((name) => !Object.hasOwn(tags, name));
  if (missing !== undefined) throw invalidOption(`the tag ${missing}`, 'has no value, so no run can match it');
  return tags;
}

function queryOf(service: string, options: RunsOptions): PageQuery {
  const filters = { flow: true, state: true, tags: true, idPrefix: true, since: true, until: true } as const;
  checkOptions('runs', options, { ...filters, limit: true, cursor: true });
  const { flow, state, tags, idPrefix = '', limit = DEFAULT_LIMIT } = options;
  const states = [...OPEN_STATES, ...FINAL_STATES];
  if (state !== undefined && !states.includes(state))
    throw invalidOption('state', `must be one of ${states.join(', ')}`);
  if (!Number.isInteger(limit) || limit < 1 || limit > MAX_LIMIT)
    throw invalidOption('limit', `must be a whole number from 1 to ${MAX_LIMIT}`);
  return {
    flow: flow === undefined ? undefined : nameOfFlow(typeof flow === 'string' ? { name: flow } : flow, service),
    state,
    tags: tags === undefined ? undefined : checkTagFilter(tags),
    idPrefix: idPrefix === '' ? undefined : checkPart('idPrefix', idPrefix),
    since: timeOf('since', options.since),
    until: timeOf('until', options.until),
    limit,
    after: positionOfCursor(options.cursor),
  };
}

function timeOf(option: string, given: unknown): number | undefined {
  if (given === undefined) return undefined;
  const time = typeof given === 'number' || given instanceof Date ? new Date(Math.ceil(Number(given))).getTime() : NaN;
  if (Number.isNaN(time)) throw invalidOption(option, 'must be a Date, or milliseconds since 1970');
  return Math.max(0, time);
}

function summaryOf({
  flow,
  id,
  state,
  reason,
  startedAt,
  endedAt,
  stop,
  tags,
  progress,
  children,
}: RunInfo): RunSummary {
  const present = Object.entries({ stop, tags, progress, children }).filter(([, value]) => value !== undefined);
  return { flow, id, state, reason, startedAt, endedAt, ...Object.fromEntries(present) };
}

function readerOf(client: Client): PageReader {
  return {
    list: (span) => client.list(span),
    keys: (span) => client.keys(span),
    count: (span) => client.count(span),
    values: async (keys) => {
      // Without `once`, a transaction of reads needs no entry in the log, but is not retried.
      const entries = await client.txn({ then: keys.map((key) => get(key)) }, { once: false }).then(
        ({ responses }) => responses.map(({ entry }) => entry),
        () => Promise.all(keys.map((key) => client.get(key))),
      );
      return entries.map((entry) => entry?.value);
    },
  };
}

/** Returns the term of the filter with the fewest keys in one cell; undefined if it has no term. */
async function rarestTerm(
  reader: PageReader,
  service: string,
  { tags = {}, state }: RunFilter,
): Promise<string | undefined> {
  const terms = Object.entries(tags).map(([name, value]) => termOf(name, value));
  if (state !== undefined && PROBLEM_STATES.includes(state)) terms.push(state);
  if (terms.length < 2) return terms[0];
  const keys = new ServiceKeys(service);
  const counts = await Promise.all(terms.map((term) => reader.count({ prefix: termPrefix(keys, term) })));
  return terms[counts.indexOf(Math.min(...counts))];
}

/** Reads all runs of the flow, or of the service, and keeps only the positions of the matches. */
async function scanSource(
  reader: PageReader,
  service: string,
  query: PageQuery,
  withEnded: boolean,
): Promise<RunSource> {
  const { flow, state } = query;
  const keys = new ServiceKeys(service);
  const scan = new RunScan(reader, service, flow);
  const found: string[] = [];
  const add = (run: RunInfo): true => {
    if (matches(run, query)) found.push(positionOf(run));
    return true;
  };
  const prefixesOf = async (all: string): Promise<readonly string[]> =>
    flow === undefined || (await reader.count({ prefix: all })) <= FEW_KEYS
      ? [all]
      : Array.from({ length: SHARDS }, (_, shard) => `${all}${shard}/${joined(flow)}/`);
  // In this order, since a run may end meanwhile.
  if (!isFinal(state)) {
    await inParallel(await prefixesOf(keys.allRuns), (prefix) => scan.open((run) => add(openInfo(run)), prefix));
  }
  if (withEnded && (state === undefined || isFinal(state))) {
    const visit = (name: RunName, record: string): unknown => add(endedInfo(name, record));
    await inParallel(await prefixesOf(keys.allResults), (prefix) => scan.ended(visit, prefix));
  }
  found.sort();
  return (after, count) => {
    const rest = found.filter((position) => position > after);
    return Promise.resolve({ positions: rest.slice(0, count), hasMore: rest.length > count });
  };
}
