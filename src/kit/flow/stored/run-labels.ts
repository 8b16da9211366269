/**
 * Labels of a run, and the index by which `service.runs` finds it. Also runs in a browser.
 *
 * A term is a tag, such as `seller=42`, or one of the states `held`, `stuck` and `failed`. The
 * index has an empty key for each term of a run, and the keys of a term sort the newest run first.
 * So a run without tags and problems has no such key, and costs no write.
 *
 * The owner changes the keys of the index in the same commit as the run. But an instance of 0.10.0
 * and a restart leave keys behind, so a key is only a hint: a reader compares it with the run.
 */
import { invalidOption } from '../../../errors.ts';
import { checkPart, joined, sortable, type ServiceKeys } from '../../keys.ts';
import type { RunName } from './records.ts';
import type { RunTags } from './run-description.ts';

/** Key of the labels below that of the run. Copies lack it, because a replay derives it again. */
export const LABELS_PART = 'labels';
/** Largest number of tags. The last commit of a run has two operations for each. */
export const MAX_TAGS = 8;

/** States that have a term. */
export type ProblemState = 'held' | 'stuck' | 'failed';

/** Value of `LABELS_PART`, as JSON. */
export interface RunLabels {
  /** Time in the keys of the index: `RunRecord.at`, or 0 without one. */
  readonly at: number;
  readonly tags?: RunTags | undefined;
  readonly state?: ProblemState | undefined;
  /** Last value of `run.report`. */
  readonly progress?: unknown;
  /** Key of the last problem for which `onProblem` was started. */
  readonly problem?: string | undefined;
}

/** Returns the tags as they are stored: numbers and booleans as text, and none without a value. */
export function checkTags(given: unknown): RunTags {
  if (Object.prototype.toString.call(given) !== '[object Object]')
    throw invalidOption('tags', "must be an object such as { customer: '42' }");
  const tags = Object.entries(given as object).flatMap(([name, value]: [string, unknown]) => {
    if (value === undefined || value === null) return [];
    if (typeof value !== 'string' && typeof value !== 'boolean' && !Number.isFinite(value))
      throw invalidOption(`the tag ${name}`, 'must be a string, a finite number or a boolean');
    if (name === '' || name.includes('=')) throw invalidOption('tags', 'need names that are not empty, and have no =');
    const text = typeof value === 'string' ? value : JSON.stringify(value);
    checkPart(`the tag ${name}`, termOf(name, text));
    return [[name, text] as const];
  });
  if (tags.length > MAX_TAGS) throw invalidOption('tags', `may be at most ${MAX_TAGS}, not ${tags.length}`);
  return Object.fromEntries(tags);
}

export function termOf(name: string, value: string): string {
  return `${name}=${value}`;
}

/** Prefix of the keys of a term. `INVERTED_TIME/FLOW/ID` follows. */
export function termPrefix(keys: ServiceKeys, term: string): string {
  return `${keys.runIndex}${encodeURIComponent(term)}/`;
}

/** Writes a time so that later times sort first. */
export function invertedTime(at: number): string {
  return sortable(Number.MAX_SAFE_INTEGER - at);
}

/** Keys of the index for a run with these labels. */
export function indexKeys(keys: ServiceKeys, { flow, id }: RunName, { at, tags = {}, state }: RunLabels): string[] {
  const terms = Object.entries(tags).map(([name, value]) => termOf(name, value));
  if (state !== undefined) terms.push(state);
  return terms.map((term) => `${termPrefix(keys, term)}${invertedTime(at)}/${joined(flow, id)}`);
}

/** Returns the writes that replace the labels of a run: key → value, or null for a deletion. */
export function labelChanges(
  keys: ServiceKeys,
  name: RunName,
  before: RunLabels | null,
  after: RunLabels,
): ReadonlyMap<string, string | null> {
  const changes = new Map<string, string | null>();
  const text = textOf(after);
  if (text === (before && textOf(before))) return changes;
  const [former, next] = [before === null ? [] : indexKeys(keys, name, before), indexKeys(keys, name, after)];
  for (const key of former) if (!next.includes(key)) changes.set(key, null);
  for (const key of next) if (!former.includes(key)) changes.set(key, '');
  return changes.set(keys.run(name.flow, name.id) + LABELS_PART, text);
}

/** Like `labelChanges`, but also has the writes that the cluster may have already. */
export function labelWrites(keys: ServiceKeys, name: RunName, labels: RunLabels): ReadonlyMap<string, string | null> {
  const writes = new Map<string, string | null>(indexKeys(keys, name, labels).map((key) => [key, '']));
  return writes.set(keys.run(name.flow, name.id) + LABELS_PART, textOf(labels));
}

/** Null if the run needs no labels. */
function textOf({ at, tags, state, progress, problem }: RunLabels): string | null {
  const isEmpty = (tags ?? state ?? problem) === undefined && progress === undefined;
  return isEmpty ? null : JSON.stringify({ at, tags, state, progress, problem });
}
