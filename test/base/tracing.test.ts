/** The header `traceparent`, and that real tracers of OpenTelemetry fit. */
import { ROOT_CONTEXT, trace, type Context, type Tracer as RealTracer } from '@opentelemetry/api';
import { expect, test } from 'vitest';

import { parseTraceparent, startRemoteChild } from '../../src/base/remote-parent.ts';
import { traceparentOf, type Tracer } from '../../src/base/tracing.ts';
import { MemoryTracer } from '../support/memory-tracer.ts';

const TRACE_ID = '4bf92f3577b34da6a3ce929d0e0e4736';
const SPAN_ID = '00f067aa0ba902b7';

test.each([
  [`00-${TRACE_ID}-${SPAN_ID}-01`, { traceId: TRACE_ID, spanId: SPAN_ID, traceFlags: 1 }],
  [`cc-${TRACE_ID}-${SPAN_ID}-00-what-the-future-brings`, { traceId: TRACE_ID, spanId: SPAN_ID, traceFlags: 0 }],
  [`00-${TRACE_ID}-${SPAN_ID}-01-more`, null],
  [`ff-${TRACE_ID}-${SPAN_ID}-01`, null],
  [`00-${'0'.repeat(32)}-${SPAN_ID}-01`, null],
  [`00-${TRACE_ID}-${'0'.repeat(16)}-01`, null],
  [`00-${TRACE_ID.toUpperCase()}-${SPAN_ID}-01`, null],
  ['', null],
  [undefined, null],
])('traceparent %s', (header, expected) => {
  expect(parseTraceparent(header)).toEqual(expected);
});

test('a span is written as the header that names it', () => {
  const span = new MemoryTracer().startSpan('a');
  expect(parseTraceparent(traceparentOf(span))).toEqual(span.spanContext());
});

test('the API of OpenTelemetry finds the parent in the context, and its tracers have the type', () => {
  const parent = { traceId: TRACE_ID, spanId: SPAN_ID, traceFlags: 1 };
  const contexts: Context[] = [];
  const real: RealTracer = {
    startSpan: (_name, _options, context = ROOT_CONTEXT) => {
      contexts.push(context);
      return trace.wrapSpanContext({ ...parent, spanId: 'aaaaaaaaaaaaaaaa' });
    },
    startActiveSpan: () => {
      throw new Error('not used');
    },
  };
  const tracer: Tracer = real;
  startRemoteChild(tracer, 'a', parent).end();
  expect(trace.getSpanContext(contexts[0]!)).toEqual({ ...parent, isRemote: true });
  expect(trace.getSpanContext(trace.deleteSpan(contexts[0]!))).toBeUndefined();
});
