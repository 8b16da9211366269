/** Builds the options of node calls from a request. */
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import type { CallOptions } from '../../api/kvorum-node.ts';
import type { Once } from '../../machine/types.ts';
import type { RequestContext } from './request-context.ts';
import { onceOf } from './idempotency.ts';

/** Type without `readonly`, for options that are built step by step. */
export type Open<T> = { -readonly [K in keyof T]: T[K] };

type Mutation = Open<CallOptions> & { once?: Once | undefined };

export function callOptions(context: RequestContext, timeoutMs: number | undefined): Open<CallOptions> {
  return { timeoutMs: timeoutMs ?? DEFAULT_TIMEOUT_MS, signal: context.signal };
}

/**
 * Returns the options of a call that may change something. Throws ERR_INVALID_ARGUMENT if the
 * headers for exactly-once execution are wrong.
 */
export function mutationOptions(context: RequestContext, timeoutMs: number | undefined): Mutation {
  const once = onceOf(context.request);
  const options: Mutation = callOptions(context, timeoutMs);
  if (once !== undefined) options.once = once;
  return options;
}
