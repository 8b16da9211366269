/** Gets modules of Node.js, Bun or Deno without an import, which a bundler would follow. */
import type * as AsyncHooks from 'node:async_hooks';
import type * as Buffers from 'node:buffer';
import type * as Crypto from 'node:crypto';
import type * as Dns from 'node:dns';
import type * as Fs from 'node:fs';
import type * as Http from 'node:http';
import type * as Timers from 'node:timers/promises';
import type * as Tls from 'node:tls';
import type * as Zlib from 'node:zlib';

interface Builtins {
  readonly 'node:async_hooks': typeof AsyncHooks;
  readonly 'node:buffer': typeof Buffers;
  readonly 'node:crypto': typeof Crypto;
  readonly 'node:dns': typeof Dns;
  readonly 'node:fs': typeof Fs;
  readonly 'node:http': typeof Http;
  readonly 'node:https': typeof Http;
  readonly 'node:timers/promises': typeof Timers;
  readonly 'node:tls': typeof Tls;
  readonly 'node:zlib': typeof Zlib;
}

/** Returns undefined in a runtime without these modules. */
export function builtin<N extends keyof Builtins>(name: N): Builtins[N] | undefined {
  const { process } = globalThis as { readonly process?: { getBuiltinModule?(name: N): Builtins[N] } };
  return process?.getBuiltinModule?.(name);
}

const scheduler = builtin('node:timers/promises')?.scheduler;

/**
 * Runs a task at the end of this turn of the event loop. Undefined in a browser. `setImmediate`
 * would not do, because a test may fake it before this file loads, even that of `node:timers`.
 */
export const realImmediate = scheduler && ((task: () => void): void => void scheduler.yield().then(task));
