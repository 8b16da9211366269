/**
 * Selects the function of a flow for a run. An input goes only to the version that it was made for.
 */
import { messageOf } from '../../../../errors.ts';
import { isUseOfLostPart } from '../../../placeholders.ts';
import type { FlowFunction } from '../../api/types.ts';
import type { Journal } from '../../stored/journal.ts';
import type { RunRecord } from '../../stored/records.ts';
import { shortProblem } from '../../stop/run-stop.ts';
import { hasTraits, NO_TRAITS, traitsOf, type RunTraits } from '../labels/run-traits.ts';
import type { DeclaredFlow } from '../run-types.ts';
import { checkedInput, currentInput, type CurrentInput } from './flow-input.ts';

export type FlowCode = { readonly version: number; readonly removed: readonly string[]; readonly traits: RunTraits } & (
  | { readonly work: FlowFunction<unknown, unknown>; readonly input: CurrentInput }
  /** The run is held. `lacksVersion`: perhaps only until the end of a rolling deploy. */
  | { readonly work: null; readonly problem: string; readonly lacksVersion: boolean }
);

/**
 * `isFirst`: no earlier owner can have begun a step. Otherwise a run without a number may have
 * begun version 1: see `startFields`.
 */
export function codeOf(flow: DeclaredFlow, journal: Journal, isFirst: boolean): FlowCode {
  const { record, entries } = journal;
  const { flowVersion, askedVersion: startVersion = record.startVersion ?? 0, failure } = record;
  const hasBegun = entries.size > 0 || failure !== undefined;
  const forNewRun = startVersion !== 0 ? startVersion : !isFirst && flow.earlier.has(1) ? 1 : flow.version;
  const version = flowVersion ?? (hasBegun ? 1 : forNewRun);
  const earlier = flow.earlier.get(version);
  if (earlier === undefined && version !== flow.version && !(flow.migrate.has(version) && isUnbegun(journal))) {
    const problem = `the run needs version ${version} of the flow, and the code lacks it. Deploy that version, or declare earlier: { ${version}: FUNCTION }`;
    return { version, work: null, removed: [], traits: NO_TRAITS, problem, lacksVersion: true };
  }
  try {
    if (earlier !== undefined) {
      const input = checkedInput({ ...earlier, name: flow.name }, record);
      return { version, work: earlier.work, removed: [], traits: traitsOfRecord(flow, record, version), input };
    }
    const input = currentInput(flow, record, version);
    return {
      version: flow.version,
      work: flow.work,
      removed: flow.removed,
      traits: traitsOf(flow, input.value),
      input,
    };
  } catch (error) {
    const problem = `${shortProblem(messageOf(error))}. Deploy code that accepts the input, or cancel the run and restart it with another input`;
    return { version, work: null, removed: [], traits: NO_TRAITS, problem, lacksVersion: false };
  }
}

/**
 * For a run that is queued, or has an earlier function. Such an input need not fit the current
 * version, and the run then keeps its tags. If it has to fit, `codeOf` holds the run at its turn.
 */
export function traitsOfRecord(flow: DeclaredFlow, record: RunRecord, version = record.flowVersion): RunTraits {
  try {
    return hasTraits(flow) ? traitsOf(flow, currentInput(flow, record, version).value) : NO_TRAITS;
  } catch {
    return NO_TRAITS;
  }
}

/** Whether the journal says that no owner has begun the run. See `startFields`. */
export function isUnbegun({ record, entries }: Journal): boolean {
  const { flowVersion, startVersion = 1, failure } = record;
  return flowVersion === undefined && startVersion !== 1 && entries.size === 0 && failure === undefined;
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
