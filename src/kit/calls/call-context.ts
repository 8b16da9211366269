/** Context that the calls of a function inherit: idempotency key, trace and signal. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { createHash } from 'node:crypto';

import { invalidArgument } from '../../errors.ts';
import { checkOptions, type OptionNames } from '../options.ts';
import { currentStep, mistake } from './attempt-calls.ts';
import { validTraceState } from './trace-state.ts';

/** Values that outgoing calls take from the code around them. `runInContext` sets them. */
export interface CallContext {
  /**
   * Key under which a receiver recognizes a repeated request, for example that of a step. Printable
   * ASCII.
   */
  readonly idempotencyKey?: string | undefined;
  /** W3C trace context: the value of the header `traceparent`. An invalid one is ignored. */
  readonly trace?: string | readonly string[] | undefined;
  /**
   * Value of the header `tracestate`, which travels with `trace`, up to 512 characters. A `restart`
   * of a run drops it.
   */
  readonly traceState?: string | readonly string[] | undefined;
  /** Aborts the calls, for example when the instance loses the shard. */
  readonly signal?: AbortSignal | undefined;
}

/** W3C trace context, as runs and events store it. */
export interface Trace {
  /** Header `traceparent`. */
  readonly trace?: string | undefined;
  /** Header `tracestate`. */
  readonly traceState?: string | undefined;
}

interface ActiveContext extends Omit<CallContext, keyof Trace>, Trace {
  /** Number of idempotency keys that calls have taken. */
  taken: number;
}

/** Fields for a log line. A field is absent if the running function has none. */
export interface TraceFields {
  /** Id of the W3C trace: the same in all services that a request or a run passes. */
  readonly traceId?: string;
  /**
   * Idempotency key of the running step or event handler: `SERVICE/FLOW/ID/RUN/STEP`, or
   * `SERVICE/on/TOPIC/EVENT`. The services that it calls get the key as `Idempotency-Key`.
   */
  readonly key?: string;
}

const OPTIONS: OptionNames<CallContext> = { idempotencyKey: true, trace: true, traceState: true, signal: true };

const TRACE = /^(?!ff)[\da-f]{2}-((?!0{32})[\da-f]{32})-(?!0{16})[\da-f]{16}-[\da-f]{2}(?:-.*)?$/u;

/** Longest idempotency key that payment services and the HTTP API of the cluster accept. */
export const MAX_KEY_LENGTH = 255;
/** Characters that a shortened key keeps, so that people can recognize it. */
const KEPT_LENGTH = 160;

const storage = new AsyncLocalStorage<ActiveContext>();

/**
 * Runs a function whose calls have this context. It replaces the context of the caller completely,
 * so that no key of another step remains.
 *
 * @example
 * // Passes the trace of an incoming request on to calls, events and flows.
 * await runInContext({ trace: request.headers.traceparent }, () => orders.tx(placeOrder));
 */
export function runInContext<T>(context: CallContext, run: () => T): T {
  checkOptions('runInContext', context, OPTIONS);
  const { trace } = context;
  const isValid = typeof trace === 'string' && TRACE.test(trace);
  const traceState = isValid ? validTraceState(context.traceState) : undefined;
  return storage.run({ ...context, trace: isValid ? trace : undefined, traceState, taken: 0 }, run);
}

/** Context of the running function; empty outside of `runInContext`. */
export function currentContext(): Omit<ActiveContext, 'taken'> {
  return storage.getStore() ?? {};
}

/** Returns only the fields of the trace that are present. */
export function traceOf({ trace, traceState }: Trace): { readonly trace?: string; readonly traceState?: string } {
  if (trace === undefined) return {};
  return traceState === undefined ? { trace } : { trace, traceState };
}

/**
 * Returns the trace that the running step, event handler or function of `runInContext` belongs to,
 * as fields for its log lines.
 *
 * @example
 * const log = pino({ mixin: () => currentTrace() });
 */
export function currentTrace(): TraceFields {
  const { trace, idempotencyKey } = currentContext();
  const traceId = trace === undefined ? undefined : TRACE.exec(trace)?.[1];
  return { ...(traceId !== undefined && { traceId }), ...(idempotencyKey !== undefined && { key: idempotencyKey }) };
}

/**
 * Returns the idempotency key for the next call with an effect. The first call of a context gets
 * the key itself, and the next ones `KEY/2`, `KEY/3` and so on: otherwise a receiver would take the
 * second call for a repetition of the first.
 *
 * In a step, a second call is a mistake. If it came only in some attempts, for example to renew a
 * token, it would change the key of a charge between two attempts.
 */
export function takeIdempotencyKey(call = 'the call'): string | undefined {
  const context = storage.getStore();
  if (context?.idempotencyKey === undefined) return undefined;
  const { idempotencyKey } = context;
  const count = ++context.taken;
  if (count === 1) return idempotencyKey;
  const whole = `${idempotencyKey}/${count}`;
  // A receiver may have accepted the long keys of this context before.
  const key = idempotencyKey.length > MAX_KEY_LENGTH ? whole : shortKey(whole);
  if (currentStep() === null) return key;
  const former = key === whole ? `\`\${key}/${count}\`` : JSON.stringify(key);
  const message =
    `${call} is a further write without an idempotency key, and was not sent. If it repeats the first write, give ` +
    `both idempotencyKey: key. Otherwise move it into a step of its own, or give it idempotencyKey: ${former}, ` +
    'which keeps the key that it had in earlier releases';
  throw mistake(invalidArgument('idempotencyKey', message));
}

/** Returns a key that is short enough as it is, and otherwise its beginning with its hash. */
export function shortKey(key: string): string {
  if (key.length <= MAX_KEY_LENGTH) return key;
  return `${key.slice(0, KEPT_LENGTH)}~${createHash('sha256').update(key).digest('base64url')}`;
}
