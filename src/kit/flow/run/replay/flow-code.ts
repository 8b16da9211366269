/**
 * Selects the function of a flow for a run. An input goes only to the version that it was made for.
 */
import { isUseOfLostPart } from '../../../placeholders.ts';
import type { FlowFunction } from '../../api/types.ts';
import type { Journal } from '../../stored/journal.ts';
import type { DeclaredFlow } from '../run-types.ts';

export interface FlowCode {
  readonly version: number;
  /** Null if the code lacks the version. */
  readonly work: FlowFunction<unknown, unknown> | null;
  readonly removed: readonly string[];
}

/**
 * `isFirst`: no earlier owner can have begun a step. Otherwise a run without a number may have
 * begun version 1: see `startFields`.
 */
export function codeOf(flow: DeclaredFlow, { record, entries }: Journal, isFirst: boolean): FlowCode {
  const { flowVersion, askedVersion: startVersion = record.startVersion ?? 0, failure } = record;
  const hasBegun = entries.size > 0 || failure !== undefined;
  const forNewRun = startVersion !== 0 ? startVersion : !isFirst && flow.earlier.has(1) ? 1 : flow.version;
  const version = flowVersion ?? (hasBegun ? 1 : forNewRun);
  if (version === flow.version) return flow;
  return { version, work: flow.earlier.get(version) ?? null, removed: [] };
}

/** Whether the journal says that no owner has begun the run. See `startFields`. */
export function isUnbegun({ record, entries }: Journal): boolean {
  const { flowVersion, startVersion = 1, failure } = record;
  return flowVersion === undefined && startVersion !== 1 && entries.size === 0 && failure === undefined;
}

export function missingVersion(version: number): string {
  return `the run needs version ${version} of the flow, and the code lacks it. Deploy that version, or declare earlier: { ${version}: FUNCTION }`;
}

/**
 * Whether JavaScript itself throws such errors, or the function has used a value that JSON has
 * dropped, such as a `Set`. The stored error of a step is neither.
 */
export function isBug(error: unknown): boolean {
  return (
    [TypeError, ReferenceError, RangeError, SyntaxError].some((type) => error instanceof type) || isUseOfLostPart(error)
  );
}
