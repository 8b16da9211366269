/**
 * Clean-up at the end of the process: on a normal exit, an uncaught error, SIGINT, SIGTERM and
 * SIGHUP. After a SIGKILL the leftovers stay in the directory of the run.
 */
import { rmSync } from 'node:fs';

type Undo = () => void;

const undos = new Set<Undo>();
let listening = false;

function undoAll(): void {
  // In reverse order of creation: a mount is removed before the directory of its mount point.
  for (const undo of [...undos].reverse()) {
    undos.delete(undo);
    try {
      undo();
    } catch (error) {
      process.stderr.write(`cleaning up: ${String(error)}\n`);
    }
  }
}

/**
 * Runs `undo` when the process ends. The returned function runs it earlier, and only once. `undo`
 * is synchronous.
 */
export function onExit(undo: Undo): () => void {
  if (!listening) {
    listening = true;
    process.once('exit', undoAll);
    for (const [signal, code] of [
      ['SIGINT', 130],
      ['SIGTERM', 143],
      ['SIGHUP', 129],
    ] as const) {
      // Another listener of the signal ends the process in its own way, which emits `exit`. Not
      // `once`: a second signal must not end the process during the clean-up.
      process.on(signal, () => {
        if (process.listenerCount(signal) === 1) process.exit(code);
      });
    }
  }
  undos.add(undo);
  return () => {
    if (undos.delete(undo)) undo();
  };
}

export function removeTree(directory: string): void {
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}
