/**
 * Tracing with OpenTelemetry: the part of its API that Kvorum uses, and the W3C header
 * `traceparent`, which connects spans of different processes. The types are structural, so that the
 * client needs no package.
 */

export type Attributes = Record<string, string | number | boolean>;

/**
 * Part of the `Tracer` of `@opentelemetry/api` that Kvorum uses.
 *
 * The span of a call at a node has these events:
 * - `kvorum.forwarded`: the write was sent to the leader, which has a span "kvorum commit" for it.
 * - `kvorum.appended`: the write is in the leader's log, and waits for the disks.
 * - `kvorum.committed`: the write is on the disks of a majority.
 * - `kvorum.read_confirmed`: the leader has confirmed that the state may be read.
 *
 * Calls of the node's own process have no span, and agents pass no trace on.
 */
export interface Tracer {
  startSpan(name: string, options?: { kind?: number; attributes?: Attributes }, context?: TraceContext): Span;
}

/** Part of the `Tracer` of `@opentelemetry/api` that the kit uses. */
export interface ActiveTracer extends Tracer {
  startActiveSpan<T>(
    name: string,
    options: { attributes?: Record<string, string | number | boolean> },
    context: TraceContext,
    work: (span: Span) => T,
  ): T;
}

/** Part of the `Span` of `@opentelemetry/api` that Kvorum uses. */
export interface Span {
  spanContext(): SpanContext;
  setAttribute(key: string, value: string | number | boolean): unknown;
  addEvent(name: string, attributes?: Attributes): unknown;
  setStatus(status: { code: number; message?: string }): unknown;
  end(): void;
}

/** Ids of a span and its trace, as OpenTelemetry has them. */
export interface SpanContext {
  readonly traceId: string;
  readonly spanId: string;
  readonly traceFlags: number;
  readonly traceState?: { serialize(): string } | undefined;
}

/** The `Context` of `@opentelemetry/api`. */
export interface TraceContext {
  getValue(key: symbol): unknown;
  setValue(key: symbol, value: unknown): TraceContext;
  deleteValue(key: symbol): TraceContext;
}

/** Values of `SpanKind`. */
export const SPAN_KIND = { server: 1, client: 2, producer: 3 } as const;
/** Value of `SpanStatusCode` for an error. */
export const STATUS_ERROR = 2;

/** Writes the header for requests that belong to the span. */
export function traceparentOf(span: Span): string {
  const { traceId, spanId, traceFlags } = span.spanContext();
  return `00-${traceId}-${spanId}-${(traceFlags & 0xff).toString(16).padStart(2, '0')}`;
}

/** Ends the span of a call that has failed. */
export function endWithError(span: Span, error: unknown): void {
  span.setStatus({ code: STATUS_ERROR, message: error instanceof Error ? error.message : String(error) });
  span.setAttribute('error.type', typeOfError(error));
  span.end();
}

/** `_OTHER` is the value that OpenTelemetry has for an unknown type. */
function typeOfError(error: unknown): string {
  const { code } = Object(error) as { readonly code?: unknown };
  if (typeof code === 'string' || typeof code === 'number') return String(code);
  if (!(error instanceof Error)) return '_OTHER';
  // A subclass often inherits the name.
  return error.name === 'Error' ? error.constructor.name : error.name;
}
