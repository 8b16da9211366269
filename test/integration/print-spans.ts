/** Loaded with `--import`: registers a tracer, as an SDK does, that prints the spans that end. */
import { trace } from '@opentelemetry/api';
import type { TracerProvider } from '@opentelemetry/api';

import type { MemorySpan } from '../support/memory-tracer.ts';
import { MemoryTracer } from '../support/memory-tracer.ts';

class PrintingTracer extends MemoryTracer {
  override startSpan(...args: Parameters<MemoryTracer['startSpan']>): MemorySpan {
    const span = super.startSpan(...args);
    span.onEnd = () => {
      const { traceId } = span.spanContext();
      console.error(`span ${span.name} ${traceId} ${span.events.join(' ')}`);
    };
    return span;
  }
}

const tracer = new PrintingTracer();
const provider = { getTracer: () => tracer };
trace.setGlobalTracerProvider(provider as unknown as TracerProvider);
