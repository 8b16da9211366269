/**
 * The caller for whom the current code runs. It is set where a request enters the node, and read
 * where permissions are checked. Without a caller, code runs for the node itself or for the
 * program that embeds it, and may do everything.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Caller } from '../../api/access.ts';

const callers = new AsyncLocalStorage<Caller | null>();

export function currentCaller(): Caller | null {
  return callers.getStore() ?? null;
}

/** Runs `task`, and everything that it begins, for this caller. */
export function runAs<T>(caller: Caller | null, task: () => T): T {
  return callers.run(caller, task);
}

/** Source of a request, for the audit log. */
export interface RequestOrigin {
  /** IP address of the caller. */
  readonly address: string | null;
  /** Id of the HTTP request. */
  readonly requestId?: string;
  /** Name that a `kvorum://` client or an agent has given itself. */
  readonly client?: string;
}

const origins = new AsyncLocalStorage<RequestOrigin>();

/**
 * Returns null for the node itself and the program that embeds it, and if the node has no audit
 * log.
 */
export function currentOrigin(): RequestOrigin | null {
  return origins.getStore() ?? null;
}

/** Runs `task`, and everything that it begins, for a request that came over the network. */
export function runFrom<T>(origin: RequestOrigin, task: () => T): T {
  return origins.run(origin, task);
}
