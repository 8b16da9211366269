/** Queues microtasks for the path of every frame. */

const RESOLVED = Promise.resolve();

/** Like `queueMicrotask`, without the `AsyncResource` that Node.js creates for each such task. */
export function inMicrotask(task: () => void): void {
  void RESOLVED.then(task);
}
