/** Builds the options of node calls from a request. */
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import type { CallOptions } from '../../api/kvorum-node.ts';
import { MIN_REVISION_HEADER } from '../../api/min-revision.ts';
import { invalid } from '../../errors.ts';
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

export const LOCAL_READ_HEADERS = {
  'Kvorum-Min-Revision':
    'A revision. If the member has a leader, follows it closely and has applied this revision, it reads its own ' +
    'state, which may lack newer writes. Otherwise the read is linearizable. No effect beside consistency',
} as const;

/** Adds the option of a local read. Throws ERR_INVALID_ARGUMENT if its header is no revision. */
export function withMinRevision<O extends object>({ request }: RequestContext, options: O): O {
  const text = request.headers[MIN_REVISION_HEADER] as string | undefined;
  if (text === undefined) return options;
  if (!/^\d{1,16}$/u.test(text)) throw invalid('Kvorum-Min-Revision must be a whole number');
  return Object.assign(options, { minRevision: Number(text) });
}
