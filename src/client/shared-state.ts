/**
 * State that all copies of the client in a process share. A program may have several: `kvorum` and
 * `kvorum-client`, or one in each bundle of Next.js.
 */

/** Returns the state that the first copy has made. If its form changes, it needs a new name. */
export function sharedState<T>(name: string, make: () => T): T {
  return ((globalThis as Record<symbol, T | undefined>)[Symbol.for(`kvorum.${name}`)] ??= make());
}
