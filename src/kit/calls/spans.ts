/** Spans of OpenTelemetry for runs: one for the start, and one for each attempt of a step. */
import { contextOf, endWithError, parseTraceparent, SPAN_KIND, traceparentOf } from '../../tracing.ts';
import type { ActiveTracer, Attributes, Span } from '../../tracing.ts';
import { currentContext } from './call-context.ts';

export interface SpanOptions {
  readonly tracer: ActiveTracer;
  readonly name: string;
  readonly attributes: Attributes;
}

/**
 * Calls `work` with an active span, so that instrumented libraries add their spans to it. `parent`
 * and the argument of `work` are values of `traceparent`.
 */
export function inSpan(
  { tracer, name, attributes }: SpanOptions,
  parent: string | undefined,
  work: (trace: string | undefined) => Promise<unknown>,
): Promise<unknown> {
  return tracer.startActiveSpan(name, { attributes }, contextOf(parseTraceparent(parent)), async (span) => {
    try {
      const result = await work(traceOf(span) ?? parent);
      span.end();
      return result;
    } catch (error) {
      endWithError(span, error);
      throw error;
    }
  });
}

/**
 * Returns the trace of a new run: that of `runInContext`, or else a new span below the active one.
 * A tracer does not tell its active span in another way.
 */
export function traceOfStart(tracer: ActiveTracer | undefined, flow: string, id: string): string | undefined {
  const { trace } = currentContext();
  if (trace !== undefined || tracer === undefined) return trace;
  const attributes = { 'kvorum.flow': flow, 'kvorum.run.id': id };
  const span = tracer.startSpan(`start ${flow}`, { kind: SPAN_KIND.producer, attributes });
  span.end();
  return traceOf(span);
}

/** Without an SDK, a span has the ids 0. */
function traceOf(span: Span): string | undefined {
  const trace = traceparentOf(span);
  return parseTraceparent(trace) === null ? undefined : trace;
}
