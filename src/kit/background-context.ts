/**
 * The async context of background work. A service may be created in its first request, whose tenant
 * or transaction is in an AsyncLocalStorage. The steps and handlers of others must not see these.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

import { sharedState } from '../client/shared-state.ts';

/** Calls a function in the context in which the program has loaded the kit. */
export const inBackground = AsyncLocalStorage.snapshot();

/** Attempt of `transact` whose function is the caller. The client refuses writes inside of it. */
const attempts = sharedState('attempts', () => new AsyncLocalStorage<unknown>());

/** Calls a function of the user in the context of its caller, except for a `transact` around it. */
export function outsideOfTransact<T>(call: () => T): T {
  return attempts.getStore() === undefined ? call() : attempts.run(undefined, call);
}
