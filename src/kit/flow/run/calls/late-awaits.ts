/**
 * Keeps the process alive if a flow awaits the error of a step late.
 *
 * Suppose that a flow calls `const reserved = reserve()`, sleeps, and then awaits `reserved`. If
 * the step inside `reserve` fails meanwhile, the promise of that async function has no handler yet.
 * Node.js would end the process, and then each process that replays the run.
 *
 * The kit cannot reach that promise, so it filters the event by the error. A listener would not do:
 * it would switch off the default for all other rejections, and the listeners of the program would
 * still get the event, and often exit.
 */

/** Error that a flow has got → function that is called if it is not handled at once. */
const given = new WeakMap<object, () => void>();
const hidden = new WeakSet<object>();
let isFiltering = false;

/** Called before a flow gets `error`. */
export function allowLateAwait(error: Error, onUnhandled: () => void): void {
  if (typeof error !== 'object' || error === null) return;
  given.set(error, onUnhandled);
  if (isFiltering) return;
  isFiltering = true;
  const emit = Reflect.get(process, 'emit') as (...args: unknown[]) => boolean;
  Reflect.set(process, 'emit', function filter(this: unknown, ...args: unknown[]): boolean {
    return hides(args) || emit.apply(this, args);
  });
}

function hides([event, first, promise]: readonly unknown[]): boolean {
  if (event === 'rejectionHandled') return hidden.has(first as object);
  const onUnhandled = event === 'unhandledRejection' ? given.get(first as object) : undefined;
  if (onUnhandled === undefined) return false;
  hidden.add(promise as object);
  onUnhandled();
  return true;
}
