/** Reads one run from the cluster, whether it has finished or not. Also runs in a browser. */
import { checkPart, ServiceKeys } from '../../keys.ts';
import { CallKeys, CHILDREN_PART, SHOWN_CHILDREN, type ChildSlot } from '../stored/child-keys.ts';
import { parseEntry, type JournalEntry } from '../stored/journal-entry.ts';
import type { FinishedRun, RunName, RunRecord, WholeInput } from '../stored/records.ts';
import { actionOf, requestsKey } from '../stored/repair-request.ts';
import { describeFinishedRun, describeOpenRun, hasOpenList, type NamedEntry, type OpenRun } from './describe-run.ts';
import type { RunDescription } from '../stored/run-description.ts';
import { LABELS_PART } from '../stored/run-labels.ts';

interface StoredEntry {
  readonly key: string;
  readonly value: string;
}

/** Part of a `Client` that the look-up needs. The console has its own. */
export interface RunReader {
  get(key: string): Promise<{ readonly value: string } | null>;
  list(options: {
    readonly prefix: string;
    readonly limit: number;
    readonly cursor?: string;
  }): Promise<{ readonly entries: readonly StoredEntry[]; readonly count: number; readonly nextCursor: string | null }>;
}

export interface ServiceRun extends RunName {
  readonly service: string;
}

/** Keys of a request. */
const PAGE = 1000;

/** Resolves with null if the cluster has neither the run nor its record. */
export async function readRun(reader: RunReader, run: ServiceRun): Promise<RunDescription | null> {
  const keys = new ServiceKeys(checkPart('service', run.service));
  const key = keys.run(checkPart('flow', run.flow), checkPart('id', run.id));
  const open = await readOpenRun(reader, run, key);
  if (open !== null) {
    const { entries } = await reader.list({ prefix: requestsKey(keys, run), limit: PAGE });
    const requestedRepairs = entries.flatMap((entry) => actionOf(entry.key) ?? []);
    return requestedRepairs.length === 0 ? open : { ...open, requestedRepairs };
  }
  // After the run itself: one commit deletes the run and stores its record.
  const finished = await reader.get(keys.finished(run.flow, run.id));
  if (finished !== null) return describeFinishedRun(run, JSON.parse(finished.value) as FinishedRun);
  // One commit of a restart deletes the record and stores the run.
  return await readOpenRun(reader, run, key);
}

/**
 * Returns the whole input of a failed or cancelled run. Resolves with null if the cluster lacks it:
 * an older version has ended the run, or the store was full.
 */
export async function readWholeInput(
  reader: Pick<RunReader, 'get'>,
  { service, flow, id }: ServiceRun,
  record: FinishedRun,
): Promise<{ readonly input: unknown } | null> {
  if (record.steps === undefined) return null;
  if (record.isInputShortened !== true) return { input: record.input };
  const entry = await reader.get(new ServiceKeys(service).wholeInput(flow, id));
  const stored = entry === null ? null : (JSON.parse(entry.value) as WholeInput);
  // An earlier run of the same id may have left the key.
  return stored?.run === record.run ? { input: stored.input } : null;
}

/** `key`: key of the run. */
async function readOpenRun(reader: RunReader, name: RunName, key: string): Promise<RunDescription | null> {
  const values = new Map<string, string>();
  let cursor: string | null = null;
  do {
    const page = await reader.list({ prefix: key, limit: PAGE, ...(cursor !== null && { cursor }) });
    for (const entry of page.entries) values.set(entry.key.slice(key.length), entry.value);
    cursor = page.entries.at(-1)?.key.startsWith(key + CHILDREN_PART) === true ? null : page.nextCursor;
  } while (cursor !== null);
  // Messages may wait for a run that has not started.
  if (!values.has('')) return null;
  const run = openRunOf(values);
  const entries: NamedEntry[] = [];
  for (const [part, entry] of run.entries) entries.push([part, await withOpenChildren(reader, key, entry)]);
  return describeOpenRun(name, { ...run, entries });
}

/** An entry has the ids of its first children, but an operator looks for the open children. */
async function withOpenChildren(reader: RunReader, key: string, entry: JournalEntry): Promise<JournalEntry> {
  if (!hasOpenList(entry)) return entry;
  const children = entry.children!;
  const keys = new CallKeys(key, children.call);
  const slots = await reader.list({ prefix: keys.slots, limit: SHOWN_CHILDREN });
  const { count: ended } = await reader.list({ prefix: keys.outcomes, limit: 1 });
  const ids = slots.entries.map(({ value }) => (JSON.parse(value) as ChildSlot).id);
  return { ...entry, children: { ...children, ids, ended } } as JournalEntry;
}

/** `values`: of the keys of a run, by the rest behind the key of its record. */
export function openRunOf(values: ReadonlyMap<string, string>): OpenRun {
  const entries = [...values].flatMap(([part, value]): NamedEntry[] =>
    part.startsWith('s/') ? [[part.slice('s/'.length), parseEntry(value)]] : [],
  );
  const labels = JSON.parse(values.get(LABELS_PART) ?? '{}') as NonNullable<OpenRun['labels']>;
  return {
    labels,
    record: JSON.parse(values.get('')!) as RunRecord,
    entries,
    losses: Number(values.get('losses') ?? 0),
  };
}
