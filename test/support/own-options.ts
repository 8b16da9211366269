/**
 * Fails a run in which Kvorum's own code passes an option that a call does not have. Users would
 * get a warning that they cannot act on.
 */

/** Frames of the check itself, and of calls that pass on the options of their caller. */
const PASSES_ON = /\/src\/(?:client\/|base\/warning\.ts|checked-node\.ts|index\.ts)|\(node:|^\s*at node:/u;
const ROOT = new URL('../..', import.meta.url).href;

/** Returns the place in the product that has passed the unknown option of a warning, or null. */
export function ownCallerOf({ message, stack = '' }: Error): string | null {
  if (!message.includes('ignores the unknown option')) return null;
  const caller = stack.split('\n').find((line) => /^\s*at /u.test(line) && !PASSES_ON.test(line)) ?? '';
  return ['src/', 'cmd/', 'console/', 'examples/'].some((folder) => caller.includes(ROOT + folder))
    ? caller.trim()
    : null;
}

function failOnOwnCaller(warning: Error): void {
  const caller = ownCallerOf(warning);
  if (caller !== null) throw new Error(`${warning.message}, ${caller}`);
}

// A worker runs this file again for each of its test files.
if (!process.listeners('warning').some(({ name }) => name === failOnOwnCaller.name)) {
  process.on('warning', failOnOwnCaller);
}
