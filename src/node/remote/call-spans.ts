/** Spans of the requests of one connection whose caller is traced. */
import { parseTraceparent, startRemoteChild } from '../../base/remote-parent.ts';
import { endWithError, type Span, type SpanContext, type Tracer } from '../../base/tracing.ts';
import { METHOD_NAMES } from './methods.ts';
import { isId, malformed } from './protocol.ts';

export class CallSpans {
  readonly #tracer: Tracer;
  readonly #open = new Map<number, Span>();
  /** Parent of the request that comes next. */
  #next: { readonly id: number; readonly parent: SpanContext } | null = null;

  constructor(tracer: Tracer) {
    this.#tracer = tracer;
  }

  /** Takes the `traceparent` of the next request. Throws for a malformed message. */
  announce([, , id, traceparent]: readonly unknown[]): void {
    if (!isId(id)) throw malformed('trace');
    const parent = parseTraceparent(traceparent);
    this.#next = parent === null ? null : { id, parent };
  }

  /** Returns null for a request that is not traced. */
  start(id: number, method: number): Span | null {
    const next = this.#next;
    this.#next = null;
    if (next?.id !== id) return null;
    const span = startRemoteChild(this.#tracer, `kvorum ${METHOD_NAMES.get(method) ?? method}`, next.parent);
    this.#open.set(id, span);
    return span;
  }

  /** `error`: null for a call that succeeded. */
  end(id: number, error: unknown): void {
    const span = this.#open.get(id);
    if (span === undefined) return;
    this.#open.delete(id);
    if (error === null) span.end();
    else endWithError(span, error);
  }

  /** Ends all spans: the connection is closed. */
  close(error: Error): void {
    for (const id of this.#open.keys()) this.end(id, error);
  }
}
