/** Tracer of an OpenTelemetry SDK that was loaded before the command, with `node --import`. */
import { VERSION } from '../../src/node/types/versions.ts';
import type { Tracer } from '../../src/base/tracing.ts';

/**
 * Under this symbol, all copies of `@opentelemetry/api` 1.x in a process share their SDK. The
 * bundled `trace.getTracer` would silently ignore an SDK whose API has a lower minor version.
 */
const SHARED_API = Symbol.for('opentelemetry.js.api.1');

interface SharedApi {
  readonly trace?: { getTracer(name: string, version: string): Tracer };
}

/** Returns undefined if there is no SDK: then a node creates no spans. */
export function registeredTracer(): Tracer | undefined {
  const api = (globalThis as { readonly [SHARED_API]?: SharedApi })[SHARED_API];
  return api?.trace?.getTracer('kvorum', VERSION);
}
