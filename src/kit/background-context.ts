/**
 * The async context of background work. A service may be created in its first request, whose tenant
 * or transaction is in an AsyncLocalStorage. The steps and handlers of others must not see these.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

/** Calls a function in the context in which the program has loaded the kit. */
export const inBackground = AsyncLocalStorage.snapshot();
