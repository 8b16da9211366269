/** Checks of the JSON values in an access policy. */
import { invalid } from '../../errors.ts';

/** Whether the value is a list of texts that have a UTF-8 form. */
export function isTexts(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((text) => typeof text === 'string' && text.isWellFormed());
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

export function objectOf(value: unknown, what: string): Record<string, unknown> {
  if (isObject(value)) return value;
  throw invalid(`${what} must be an object`);
}

export function checkNoOthers(others: object, what: string): void {
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw invalid(`${what} has the unknown field ${JSON.stringify(unknown)}`);
}
