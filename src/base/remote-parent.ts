/** Continues the trace of another process. A client only sends traces, and does not load this. */
import { ROOT_CONTEXT, trace, type SpanContext as ApiSpanContext } from '@opentelemetry/api';

import { SPAN_KIND, type Attributes, type Span, type SpanContext, type TraceContext, type Tracer } from './tracing.ts';

const TRACEPARENT = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/u;
const ONLY_ZEROS = /^0+$/u;

/** Returns the parent span that the header names; null if the header is invalid. */
export function parseTraceparent(header: unknown): SpanContext | null {
  const match = typeof header === 'string' ? TRACEPARENT.exec(header) : null;
  if (match === null) return null;
  const [, version, traceId = '', spanId = '', flags = '', rest] = match;
  // Later versions may have further fields (W3C Trace Context §3.3).
  if (version === 'ff' || (version === '00' && rest !== undefined)) return null;
  if (ONLY_ZEROS.test(traceId) || ONLY_ZEROS.test(spanId)) return null;
  return { traceId, spanId, traceFlags: Number.parseInt(flags, 16) };
}

/** Starts a span for a request whose parent span is in another process. */
export function startRemoteChild(tracer: Tracer, name: string, parent: SpanContext, attributes: Attributes = {}): Span {
  return tracer.startSpan(name, { kind: SPAN_KIND.server, attributes }, contextOf(parent));
}

/** Returns the context for a child of a span in another process, or for the root of a trace. */
export function contextOf(parent: SpanContext | null): TraceContext {
  if (parent === null) return ROOT_CONTEXT;
  return trace.setSpanContext(ROOT_CONTEXT, { ...(parent as ApiSpanContext), isRemote: true });
}
