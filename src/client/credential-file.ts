/** Follows the file of a credential, so that a renewal needs no restart. */
import { warn } from '../base/warning.ts';

/** Time for which a file may be unusable without a warning: `command > FILE` empties it first. */
const PATIENCE_MS = 10_000;

/**
 * Returns a function that calls `read` again after `everyMs`. Only the first `read` may throw:
 * later, the last result stays while the file is missing or empty.
 */
export function following(read: () => string | undefined, everyMs = 1000): () => string {
  let text = read() ?? '';
  let readAt = performance.now();
  let warnAt: number | undefined;
  return () => {
    const now = performance.now();
    if (now - readAt < everyMs) return text;
    readAt = now;
    try {
      text = read() ?? text;
      warnAt = undefined;
    } catch (error) {
      if (now < (warnAt ??= now + PATIENCE_MS)) return text;
      warnAt = Infinity;
      warn(`${(error as Error).message}; the former content stays in use`);
    }
    return text;
  };
}

/** Returns the present text of an option that may be a function. */
export function currentOf<T extends string | null | undefined>(option: T | (() => T)): T {
  return typeof option === 'function' ? option() : option;
}
