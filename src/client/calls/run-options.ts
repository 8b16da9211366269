/** Converts the options of a call as users write them. */
import { durationMs } from '../../base/duration-option.ts';
import { invalidOption } from '../../errors.ts';
import type { CallOptions } from '../options.ts';
import { isOnceKey, TYPES } from './loose-values.ts';

/**
 * Throws ERR_INVALID_ARGUMENT for an option of another type, or text that UTF-8 cannot encode. Each
 * transport would make something else of it: HTTP sends a Date as text, and `[1]` as 1.
 */
export function checkTypes(options: object): void {
  for (const name in TYPES) {
    const value = (options as Readonly<Record<string, unknown>>)[name] ?? null;
    // A lease may also be its handle.
    if (value !== null && (name !== 'lease' || typeof value !== 'object')) checkType(name, value, TYPES[name]!);
  }
}

export function checkType(name: string, value: unknown, type: string): void {
  if (typeof value !== type || (typeof value === 'string' && !value.isWellFormed())) {
    throw invalidOption(name, `must be a valid ${type}`);
  }
}

/**
 * Throws ERR_INVALID_ARGUMENT for a value that is no key, because a repetition would be applied
 * again. A missing header may be the empty string or null, and a number may be a flag.
 */
export function onceOf(once: CallOptions['once']): { readonly key: string } | false | undefined {
  if (once === undefined || once === false) return once;
  if (isOnceKey(once)) return { key: once };
  if (typeof once !== 'object' || once === null) {
    throw invalidOption('once', 'must be a string of 1 to 255 characters, { key } or false');
  }
  checkType('once.key', once.key, 'string');
  return once;
}

/** Throws ERR_INVALID_ARGUMENT for an invalid option. */
export function runOptions(options: CallOptions): {
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly once?: { readonly key: string } | false | undefined;
} {
  const { timeout, signal } = options;
  checkTypes(options);
  const once = onceOf(options.once);
  return {
    ...(timeout !== undefined && { timeoutMs: durationMs('timeout', timeout) }),
    ...(signal !== undefined && { signal }),
    ...(once !== undefined && { once }),
  };
}
