/**
 * Span of the call for which the current code runs. It is set where a request with a trace enters
 * the node, and read where the call waits.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Span } from '../../base/tracing.ts';

const spans = new AsyncLocalStorage<Span>();

export function currentSpan(): Span | undefined {
  return spans.getStore();
}

/** Runs `task`, and everything that it begins, as a part of the span. */
export function runInSpan<T>(span: Span, task: () => T): T {
  return spans.run(span, task);
}
