/** Says what the operations of a run have shown. A run that could not have failed is void. */
import { check, MODELS, type ModelName, type Operation } from '../../checker/index.ts';

const NONSENSE = 'no service gives this answer';
/** A model that reads the answers stumbles over the first one, without a long search. */
const MAX_STEPS = 100_000;

export interface Tally {
  succeeded: number;
  refused: number;
  unknown: number;
  /** Operations with an unknown outcome that ended with a failed assertion. */
  assertions: number;
  lastError: string | null;
}

export function tallyText(op: string, { succeeded, refused, unknown, assertions }: Tally): string {
  const failed = assertions === 0 ? '' : `; ${assertions} failed an assertion`;
  return `${op}: ${succeeded} succeeded, ${refused} refused, ${unknown} with an unknown outcome${failed}.`;
}

/**
 * Returns whether the model would have noticed wrong answers. It would not for deposits that are
 * answered with an empty body, or for puts without any get.
 */
export function hasJudgedAnswers(operations: readonly Operation[], name: ModelName, init: unknown): boolean {
  const model = MODELS[name];
  if (operations.every(({ output }) => output === null)) return false;
  const wrong = operations.map((each) => (each.output === null ? each : { ...each, output: NONSENSE }));
  if (wrong.some((each) => model.refuse(each) !== null)) return true;
  return check(wrong, { model, init, budget: { maxSteps: MAX_STEPS } }).verdict !== 'ok';
}
