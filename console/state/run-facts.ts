/** Texts for the values and errors of a run. */
import { foldFields } from '../../src/kit/browser-tools.ts';
import type { RunError, RunRepair, StepDescription } from '../../src/kit/browser-tools.ts';

/** Longest result of a step in its row, in characters. */
const MOST_RESULT = 300;

/** A shortened value is the beginning of its JSON text. */
export function jsonText(value: unknown, isShortened: boolean): string {
  return isShortened ? String(value) : JSON.stringify(value);
}

export interface ErrorPart {
  /** Name, message, and the fields that say which error it is. */
  readonly line: string;
  /** All fields, if the line lacks some. */
  readonly fields: object | null;
}

/** Returns the error and each of its causes. `above`: message of the enclosing error. */
export function errorParts(error: RunError | null | undefined, above?: string): readonly ErrorPart[] {
  if (error === null || error === undefined) return [];
  const { name, message, fields = null, cause } = error;
  const kind = typeof name === 'string' && name !== 'Error' ? `${name}: ` : '';
  const { shown, folded } = foldFields(error);
  const line = `${kind}${message === above ? '' : `${message} `}${shown}`.replace(/:? $/u, '');
  return [{ line, fields: folded === 0 ? null : fields }, ...errorParts(cause, message)];
}

/** Returns null for a step without a result. */
export function resultText({ type, state, result, isResultShortened }: StepDescription): string | null {
  if (result === null) return type === 'message' && state === 'finished' ? 'Timeout' : null;
  const text = jsonText(result, isResultShortened);
  return text.length > MOST_RESULT ? `${text.slice(0, MOST_RESULT).toWellFormed()}…` : text;
}

/** `settle charge, by ann: refunded by phone` */
export function repairText({ action, author, step, note }: RunRepair): string {
  return `${action}${step === undefined ? '' : ` ${step}`}, by ${author}${note === undefined ? '' : `: ${note}`}`;
}
