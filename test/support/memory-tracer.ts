/** Tracer that keeps its spans in memory, with the API of OpenTelemetry. */
import { trace } from '@opentelemetry/api';

import type { Span, SpanContext, TraceContext, Tracer } from '../../src/base/tracing.ts';

export class MemorySpan implements Span {
  readonly name: string;
  readonly kind: number;
  readonly parentId: string | null;
  readonly events: string[] = [];
  readonly attributes: Record<string, string | number | boolean>;
  readonly #context: SpanContext;
  status = 0;
  ends = 0;
  onEnd: (() => void) | null = null;

  constructor(
    name: string,
    options: NonNullable<Parameters<Tracer['startSpan']>[1]>,
    context: SpanContext,
    parentId: string | null,
  ) {
    this.name = name;
    this.kind = options.kind ?? 0;
    this.attributes = { ...options.attributes };
    this.#context = context;
    this.parentId = parentId;
  }

  spanContext(): SpanContext {
    return this.#context;
  }

  setAttribute(key: string, value: string | number | boolean): void {
    this.attributes[key] = value;
  }

  addEvent(name: string): void {
    if (this.ends > 0) throw new Error(`${name} after the end of ${this.name}`);
    this.events.push(name);
  }

  setStatus({ code }: { code: number }): void {
    this.status = code;
  }

  end(): void {
    this.ends++;
    this.onEnd?.();
  }
}

/** Ids of all tracers of the process, so that they are unique in a trace. */
let ids = 0;

export class MemoryTracer implements Tracer {
  readonly spans: MemorySpan[] = [];

  startSpan(
    name: string,
    options: NonNullable<Parameters<Tracer['startSpan']>[1]> = {},
    context?: TraceContext,
  ): MemorySpan {
    const parent = context === undefined ? undefined : trace.getSpanContext(context);
    const spanId = (++ids).toString(16).padStart(16, '0');
    const traceId = parent?.traceId ?? spanId.padStart(32, 'a');
    const span = new MemorySpan(name, options, { traceId, spanId, traceFlags: 1 }, parent?.spanId ?? null);
    this.spans.push(span);
    return span;
  }
}
