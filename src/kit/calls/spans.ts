/** Spans of OpenTelemetry for runs: one for the start, and one for each attempt of a step. */
import { contextOf, parseTraceparent } from '../../base/remote-parent.ts';
import { endWithError, SPAN_KIND, traceparentOf } from '../../base/tracing.ts';
import type { ActiveTracer, Attributes, Span } from '../../base/tracing.ts';
import { currentContext, traceOf, type Trace } from './call-context.ts';
import { TraceState, validTraceState } from './trace-state.ts';

export interface SpanOptions {
  readonly tracer: ActiveTracer;
  readonly name: string;
  readonly attributes: Attributes;
}

/** Calls `work` with an active span, so that instrumented libraries add their spans to it. */
export function inSpan(
  { tracer, name, attributes }: SpanOptions,
  parent: Trace,
  work: (trace: Trace) => Promise<unknown>,
): Promise<unknown> {
  const ids = parseTraceparent(parent.trace);
  const state = parent.traceState === undefined ? {} : { traceState: new TraceState(parent.traceState) };
  return tracer.startActiveSpan(name, { attributes }, contextOf(ids && { ...ids, ...state }), async (span) => {
    try {
      const result = await work(traceOfSpan(span) ?? parent);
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
export function traceOfStart(tracer: ActiveTracer | undefined, flow: string, id: string): Trace {
  const given = traceOf(currentContext());
  if (given.trace !== undefined || tracer === undefined) return given;
  const attributes = { 'kvorum.flow': flow, 'kvorum.run.id': id };
  const span = tracer.startSpan(`start ${flow}`, { kind: SPAN_KIND.producer, attributes });
  span.end();
  return traceOfSpan(span) ?? {};
}

/** Without an SDK, a span has the ids 0. */
function traceOfSpan(span: Span): Trace | null {
  const trace = traceparentOf(span);
  if (parseTraceparent(trace) === null) return null;
  return traceOf({ trace, traceState: validTraceState(span.spanContext().traceState?.serialize()) });
}
