/** Clock, timers and waits of a database driver. */
import { REAL_ENVIRONMENT, type ClientEnvironment } from '../../base/environment.ts';

/**
 * The environment of a test lacks the two waits, and the drivers go on at once: virtual time may
 * stand still while the test waits for a transaction, or run on while the event loop waits.
 */
export interface DatabaseEnvironment extends ClientEnvironment {
  /** Runs `task` after the I/O of this turn of the event loop. */
  atEndOfTurn?(task: () => void): void;
  /** Resolves in this turn of the event loop, after all code that waits for a settled promise. */
  promisesHandled?(): Promise<void>;
}

/** Returns the environment of a driver whose options name none. */
export function realEnvironment(): DatabaseEnvironment {
  const nextTurn = setImmediate;
  return {
    ...REAL_ENVIRONMENT,
    atEndOfTurn: (task) => void nextTurn(task),
    promisesHandled: () => new Promise((resolve) => process.nextTick(resolve)),
  };
}
