/** Unfinished runs of flows, from the keys that `kvorum/kit` stores them under. */
import { HELD } from '../../src/kit/flow/records.ts';
import { decodeText } from './address.ts';
import type { Entry, EntryList, KeyList, ListKeys } from './types.ts';

/** Lists the services that have keys of the kit, as folders. */
export const SERVICES_QUERY = { prefix: 'kit/s/', delimiter: '/', keysOnly: 'true', limit: 1000 } as const;

export function servicesOf({ folders = [] }: Pick<KeyList, 'folders'>): readonly string[] {
  return folders.map(({ prefix }) => decodeText(prefix.split('/')[2]!));
}

interface Failure {
  readonly message: string;
}

/** Value of the key of a run: see src/kit/flow/records.ts. */
interface RunRecord {
  readonly at?: number;
  readonly failure?: Failure;
  readonly stuck?: string;
}

/** Value of the key of a step or a wait. */
interface StepRecord {
  readonly type: 'step' | 'tx' | 'message' | 'sleep';
  readonly order?: number;
  readonly error?: Failure;
  /** Begin, ms since the epoch. Older services store no times. */
  readonly at?: number;
  /** `unknown`: the step is repeated before its undo. */
  readonly undo?: string;
  /** Last error of an undo or repetition that fails at present. */
  readonly undoError?: Failure;
}

export interface Step extends StepRecord {
  readonly name: string;
}

export interface Run {
  readonly flow: string;
  readonly id: string;
  /** Its owner is the owner of this shard. */
  readonly shard: number;
  /** See `RunState` of the kit. */
  readonly state: 'held' | 'stuck' | 'undoing' | 'waiting' | 'running';
  /** Message that the run waits for; null for none. */
  readonly message: string | null;
  readonly startedAt: number | null;
  /** Why the run is held or stuck, which of its steps fails at present, or why it has failed. */
  readonly reason: string | null;
  /**
   * In the order in which they have begun. If a time is missing: in the order in which they have
   * finished, with the unfinished ones last.
   */
  readonly steps: readonly Step[];
}

/**
 * Reads runs from entries in the order of their keys: `PREFIX SHARD/FLOW/ID/`, and below it
 * `s/STEP`. The held and stuck ones come first.
 */
export function runsOf(prefix: string, entries: readonly Pick<Entry, 'key' | 'value'>[]): readonly Run[] {
  const found = new Map<string, { flow: string; id: string; shard: number; record: RunRecord | null; steps: Step[] }>();
  for (const { key, value } of entries) {
    const stored = parsedRecord(value);
    if (stored === null) continue;
    const [shard, flow = '', id = '', kind, ...name] = key.slice(prefix.length).split('/');
    const run = `${shard}/${flow}/${id}`;
    const known = found.get(run) ?? {
      flow: decodeText(flow),
      id: decodeText(id),
      shard: Number(shard),
      record: null,
      steps: [],
    };
    found.set(run, known);
    if (kind === '') known.record = stored;
    else if (kind === 's') known.steps.push({ ...(stored as StepRecord), name: name.join('/') });
  }
  const runs = [...found.values()].flatMap(({ record, ...run }) => (record === null ? [] : [runOf(run, record)]));
  return byUrgency(runs);
}

function byUrgency(runs: readonly Run[]): readonly Run[] {
  const rankOf = ({ state }: Run): number => (state === 'held' ? 0 : state === 'stuck' ? 1 : 2);
  return runs.toSorted((a, b) => rankOf(a) - rankOf(b));
}

/** Returns null for a value that the kit has not written. */
export function parsedRecord(value: string): object | null {
  try {
    const record: unknown = JSON.parse(value);
    return typeof record === 'object' ? record : null;
  } catch {
    return null;
  }
}

export interface RunSearch {
  /** Runs that are held, stuck or being undone, without their steps. */
  readonly troubled: readonly Run[];
  /** Number of unfinished runs that were read. */
  readonly total: number;
  /** False: there are more runs. */
  readonly isComplete: boolean;
}

/**
 * Limits the requests of one search. A page has 500 runs or more, so this is enough for 10,000.
 */
const MAX_PAGES = 20;

/** Reads the records of the runs, page by page, and returns the runs that need attention. */
export async function searchRuns(prefix: string, list: ListKeys): Promise<RunSearch> {
  const troubled: Run[] = [];
  let total = 0;
  let cursor: string | null | undefined;
  for (let page = 0; page < MAX_PAGES && cursor !== null; page++) {
    // Steps have `/s/` behind the key of their run, so each run has one folder for all its steps.
    const { entries, nextCursor }: EntryList = await list({ prefix, delimiter: '/s/', limit: 1000, cursor });
    const runs = runsOf(prefix, entries);
    total += runs.length;
    troubled.push(...runs.filter(({ state }) => state !== 'running'));
    cursor = nextCursor;
  }
  return { troubled, total, isComplete: cursor === null };
}

/** Adds runs that the list lacks. The held and stuck ones come first. */
export function mergeRuns(runs: readonly Run[], more: readonly Run[]): readonly Run[] {
  const nameOf = ({ flow, id }: Run): string => JSON.stringify([flow, id]);
  const known = new Set(runs.map(nameOf));
  return byUrgency([...more.filter((run) => !known.has(nameOf(run))), ...runs]);
}

interface RunSteps {
  readonly flow: string;
  readonly id: string;
  readonly shard: number;
  readonly steps: readonly Step[];
}

function runOf({ flow, id, shard, steps }: RunSteps, { at, failure, stuck }: RunRecord): Run {
  const waits = steps.filter(({ type, order }) => (type === 'message' || type === 'sleep') && order === undefined);
  const wait = waits.find(({ type }) => type === 'message');
  const held = stuck?.startsWith(HELD) === true ? stuck.slice(HELD.length) : undefined;
  const problem = held !== undefined ? 'held' : stuck !== undefined ? 'stuck' : null;
  const state = problem ?? (failure !== undefined ? 'undoing' : waits.length > 0 ? 'waiting' : 'running');
  return {
    flow,
    id,
    shard,
    state,
    startedAt: at ?? null,
    reason: held ?? stuck ?? failingStep(steps) ?? failure?.message ?? null,
    message: wait === undefined ? null : messageOf(wait.name),
    steps: inOrder(steps),
  };
}

/** A step or undo stores its error when it has failed for some seconds. */
function failingStep(steps: readonly Step[]): string | null {
  for (const { name, order, error, undo, undoError } of steps) {
    if (undoError !== undefined)
      return `${undo === 'unknown' ? 'Repetition' : 'Undo'} of ${decodeText(name)}: ${undoError.message}`;
    if (order === undefined && error !== undefined) return `${decodeText(name)}: ${error.message}`;
  }
  return null;
}

function inOrder(steps: readonly Step[]): readonly Step[] {
  const finished = steps.toSorted((a, b) => (a.order ?? Infinity) - (b.order ?? Infinity));
  return steps.every(({ at }) => at !== undefined) ? finished.toSorted((a, b) => a.at! - b.at!) : finished;
}

/** The name of a wait is `wait/MESSAGE/NUMBER`. */
function messageOf(name: string): string {
  return decodeText(name.split('/')[1] ?? '');
}

/** Step that has finished last. */
export function lastStep({ steps }: Run): Step | undefined {
  return steps
    .filter(({ order, type }) => order !== undefined && (type === 'step' || type === 'tx'))
    .reduce<Step | undefined>((last, step) => (step.order! > (last?.order ?? -1) ? step : last), undefined);
}

/** Returns the flows in the declaration of a service; null if it has no declaration. */
export function declaredFlows(entry: Pick<Entry, 'value'> | null): readonly unknown[] | null {
  const { flows }: { readonly flows?: unknown } = parsedRecord(entry?.value ?? '') ?? {};
  return Array.isArray(flows) ? flows : null;
}

/** A waiting run of a removed flow is held only when it wakes. Until then, its reason says so. */
export function withMissingFlow(run: Run, flows: readonly unknown[] | null): Run {
  if (flows === null || run.reason !== null || flows.includes(run.flow)) return run;
  return { ...run, reason: 'The version that started last does not have this flow' };
}
