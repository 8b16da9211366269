/**
 * Refuses an old runtime when Kvorum is imported. Entry points import this file first, because the
 * other modules would load there too, and fail later at a missing function.
 *
 * The check looks for the newest function that Kvorum calls, which came with Node.js 26. A version
 * number would not do: browsers have none, and other runtimes report that of an older Node.js.
 */
import { KvorumError } from '../errors.ts';

if (typeof Map.prototype.getOrInsert !== 'function') {
  const runtime = (globalThis as { navigator?: { userAgent?: string } }).navigator?.userAgent ?? 'older';
  throw new KvorumError(
    'ERR_CONFIG',
    `Kvorum needs Node.js 26 or newer, or a current browser, Bun or Deno; this runtime is ${runtime}`,
  );
}
