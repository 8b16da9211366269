/** Unfinished runs of a service, as operators see them. */
import type { Client } from '../../client/index.ts';
import { inParallel } from '../in-parallel.ts';
import { checkPart, ServiceKeys } from '../keys.ts';
import { isOpenWait, reasonOf, stateOf } from './record/describe-run.ts';
import type { RunName } from './record/describe-run.ts';
import type { ExportedRun, JournalEntry, RunRecord } from './records.ts';
import { NEVER } from './repair/repair-request.ts';
import { Journal } from './run/journal.ts';

export interface RunInfo {
  readonly flow: string;
  readonly id: string;
  /**
   * `held`: the code does not fit the run. `stuck`: it needs other help. `undoing`: it has failed,
   * and its steps are being undone. `waiting`: it waits for a message or a time.
   */
  readonly state: 'held' | 'stuck' | 'undoing' | 'waiting' | 'running';
  /** Messages that the run waits for. */
  readonly messages: readonly string[];
  /** Step that finished last. Null if there is none. */
  readonly lastStep: string | null;
  /**
   * Time at which the run reached its place: the last step ended, or the first of its waits began.
   * Milliseconds since 1970. Null if it is not known.
   */
  readonly placeSince: number | null;
  /** Time at which the run was started, in milliseconds since 1970. Null if it is not known. */
  readonly startedAt: number | null;
  /** Time at which the next wait ends, in milliseconds since 1970. Null if no wait has a time. */
  readonly due: number | null;
  /**
   * Why the run is held or stuck, which of its steps or undos has failed for more than 5 s, or why
   * the run has failed.
   */
  readonly reason: string | null;
}

export interface ListRunsOptions {
  /** Only runs of this flow. */
  readonly flow?: string | undefined;
  /** Largest number of runs. */
  readonly limit: number;
  /** Milliseconds since 1970. */
  readonly now: number;
}

/** Keys of a request. */
const PAGE = 1000;
/** Journals that an export has in memory. Each may have 1 MiB. */
const EXPORT_BATCH = 64;
/** The clocks of the owner and of the caller may differ. */
const CLOCK_MARGIN_MS = 60_000;

/**
 * Reads unfinished runs: first the held and stuck ones, then those with another reason, and those
 * that only wait for a message or a time last. `hasMore`: there are more than `limit`.
 *
 * A stuck run has a timer that is due, like every run that does more than wait. So the runs that
 * wait are only read if they are shown.
 */
export async function listRuns(
  client: Client,
  service: string,
  { flow, limit, now }: ListRunsOptions,
): Promise<{ readonly runs: readonly RunInfo[]; readonly hasMore: boolean }> {
  const keys = new ServiceKeys(service);
  const active = await activeRuns(client, keys, now + CLOCK_MARGIN_MS, flow);
  const records = await inParallel([...active], async (run) => ({ run, record: await readRecord(client, run[0]) }));
  const existing = records.filter(({ record }) => record !== null);
  const isStuck = ({ record }: (typeof records)[number]): boolean => record?.stuck !== undefined;
  const found = new Map<string, RunName>(
    [...existing.filter(isStuck), ...existing.filter((each) => !isStuck(each))].map(({ run }) => run),
  );
  // One more than the limit, to know whether there are more.
  if (found.size <= limit) await addRuns(client, keys, flow, limit + 1, found);
  const shown = await inParallel([...found].slice(0, limit), ([key, run]) => readInfo(client, key, run));
  const runs = shown.filter((run) => run !== null);
  return { runs: mostUrgentFirst(runs), hasMore: found.size > limit };
}

export function mostUrgentFirst(runs: readonly RunInfo[]): RunInfo[] {
  const rankOf = ({ state, reason }: RunInfo): number =>
    state === 'held' ? 0 : state === 'stuck' ? 1 : reason === null ? 3 : 2;
  return runs.toSorted((a, b) => rankOf(a) - rankOf(b));
}

export interface VersionCount {
  readonly flow: string;
  /** Option `version` of the flow. A run that has not begun counts as version 1. */
  readonly version: number;
  readonly runs: number;
}

/**
 * Counts the unfinished runs of each flow by version. `clients`: of the cluster, or of each cell.
 */
export async function countVersions(
  clients: readonly Client[],
  service: string,
  only?: string,
): Promise<VersionCount[]> {
  const counts = new Map<string, VersionCount>();
  for (const client of clients) {
    const names = new Map<string, RunName>();
    await addRuns(client, new ServiceKeys(checkPart('service', service)), only, Infinity, names);
    await inParallel([...names], async ([key, { flow }]) => {
      const entry = await client.get(key);
      if (entry === null) return;
      const { flowVersion: version = 1 } = JSON.parse(entry.value) as RunRecord;
      const name = `${version} ${flow}`;
      counts.set(name, { flow, version, runs: (counts.get(name)?.runs ?? 0) + 1 });
    });
  }
  return [...counts.values()].toSorted((a, b) =>
    a.flow === b.flow ? a.version - b.version : a.flow < b.flow ? -1 : 1,
  );
}

/**
 * Reads the journals of all unfinished runs, as the parts of the JSON text of a `RunsExport`.
 * `clients`: of the cluster, or of each cell.
 */
export async function* exportRuns(clients: Client | readonly Client[], service: string): AsyncGenerator<string> {
  const all: (readonly [client: Client, key: string, name: RunName])[] = [];
  for (const client of [clients].flat()) {
    const names = new Map<string, RunName>();
    await addRuns(client, new ServiceKeys(checkPart('service', service)), undefined, Infinity, names);
    for (const [key, name] of names) all.push([client, key, name]);
  }
  yield `{"format":1,"service":${JSON.stringify(service)},"runs":[`;
  let separator = '\n';
  for (let i = 0; i < all.length; i += EXPORT_BATCH) {
    const runs = await inParallel(
      all.slice(i, i + EXPORT_BATCH),
      async ([client, key, name]): Promise<ExportedRun | null> => {
        const { journal } = await Journal.read(client, key);
        if (journal === null) return null;
        const { record, entries, decisions } = journal;
        return { ...name, record, entries: Object.fromEntries(entries), decisions };
      },
    );
    for (const run of runs.filter((each) => each !== null)) {
      yield separator + JSON.stringify(run);
      separator = ',\n';
    }
  }
  yield '\n]}\n';
}

/** Runs with a timer that is due or with the request of an operator, by the key of the run. */
async function activeRuns(
  client: Client,
  keys: ServiceKeys,
  until: number,
  flow: string | undefined,
): Promise<Map<string, RunName>> {
  const runs = new Map<string, RunName>();
  const prefix = keys.allTimers;
  await visitKeys(client, prefix, (key) => {
    const [shard, due, ...parts] = key.slice(prefix.length).split('/') as [string, string, string, string];
    // The character after the slash: the next shard begins there.
    if (due !== NEVER && Number(due) > until) return `${prefix}${shard}0`;
    const [name, id] = parts.map(decodeURIComponent) as [string, string];
    if (flow === undefined || name === flow) runs.set(keys.run(name, id), { flow: name, id });
    return null;
  });
  return runs;
}

async function readRecord(client: Client, key: string): Promise<Pick<RunRecord, 'stuck'> | null> {
  const entry = await client.get(key);
  if (entry === null) return null;
  const { stuck } = JSON.parse(entry.value) as RunRecord;
  return stuck === undefined ? {} : { stuck };
}

/** Adds runs in the order of their keys, until there are `limit`. */
async function addRuns(
  client: Client,
  keys: ServiceKeys,
  wanted: string | undefined,
  limit: number,
  runs: Map<string, RunName>,
): Promise<void> {
  const prefix = keys.allRuns;
  const flowPart = wanted === undefined ? null : `${encodeURIComponent(wanted)}/`;
  await visitKeys(client, prefix, (key) => {
    if (runs.size >= limit) return undefined;
    const [shard = '', flow = '', id = ''] = key.slice(prefix.length).split('/');
    if (flowPart !== null && `${flow}/` !== flowPart) {
      return `${flow}/` < flowPart ? `${prefix}${shard}/${flowPart}` : `${prefix}${shard}0`;
    }
    const run = `${prefix}${shard}/${flow}/${id}`;
    // Messages may wait for a run that has not started.
    if (key === `${run}/`) runs.set(key, { flow: decodeURIComponent(flow), id: decodeURIComponent(id) });
    // Passes the journal of the run.
    return `${run}0`;
  });
}

/**
 * Calls `visit` for the keys with a prefix, in order. It returns the key at which the next visit
 * begins, null for the next key, and undefined to end.
 */
async function visitKeys(
  client: Client,
  prefix: string,
  visit: (key: string) => string | null | undefined,
): Promise<void> {
  const end = `${prefix.slice(0, -1)}0`;
  let start = prefix;
  for (;;) {
    const { entries, nextCursor } = await client.keys({ start, end, limit: PAGE });
    for (const { key } of entries) {
      if (key < start) continue;
      const next = visit(key);
      if (next === undefined) return;
      start = next ?? `${key}\0`;
    }
    if (nextCursor === null || start >= end) return;
  }
}

/** Null if the run has finished meanwhile. */
async function readInfo(client: Client, key: string, { flow, id }: RunName): Promise<RunInfo | null> {
  const { journal } = await Journal.read(client, key);
  if (journal === null) return null;
  const { record, losses } = journal;
  const { at } = record;
  const entries = [...journal.entries];
  const run = { record, entries, losses };
  // A run that has failed or is cancelled has given up its waits.
  const waits = record.failure === undefined ? entries.filter(([, entry]) => isOpenWait(entry)) : [];
  const dues = waits.flatMap(([, { due }]) => due ?? []);
  const last = lastStep(entries);
  const state = stateOf(run);
  const reached = state === 'waiting' ? waits.map(([, wait]) => wait.at) : [last === null ? at : last[1].end];
  return {
    flow,
    id,
    state,
    // The name of a wait is `wait/MESSAGE/NUMBER`.
    messages: waits.flatMap(([name, { type }]) => (type === 'message' ? decodeURIComponent(name.split('/')[1]!) : [])),
    lastStep: last === null ? null : decodeURIComponent(last[0]),
    placeSince: reached.includes(undefined) ? null : Math.min(...reached.map(Number)),
    startedAt: at ?? null,
    due: dues.length === 0 ? null : Math.min(...dues),
    reason: reasonOf(run),
  };
}

function lastStep<T extends readonly [name: string, entry: JournalEntry]>(entries: readonly T[]): T | null {
  const steps = entries.filter(([, { type, order }]) => (type === 'step' || type === 'tx') && order !== undefined);
  return steps.toSorted(([, a], [, b]) => (b.order ?? 0) - (a.order ?? 0))[0] ?? null;
}
