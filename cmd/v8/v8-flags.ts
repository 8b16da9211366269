/**
 * Sets flags of V8 in a process of the command line. V8 rejects compiled code from a process with
 * other flags, also that of Node's own modules. So flags are set after the modules are loaded, and
 * are reset while the code cache is created.
 */
import { setFlagsFromString } from 'node:v8';

/** Version of Node.js whose V8 has the flags. V8 prints an error for unknown flags. */
const TRIED_VERSION = 'v26.';

type Value = number | boolean;

const changed = new Map<string, { readonly value: Value; readonly original: Value }>();

/**
 * Sets a flag, given without dashes in front. `original` is V8's default. Does nothing on an
 * untried version of Node.js, or if the user has set the flag.
 */
export function setV8Flag(name: string, value: Value, original: Value): void {
  const ofUser = `${process.env['NODE_OPTIONS'] ?? ''} ${process.execArgv.join(' ')}`.replaceAll('_', '-');
  if (ofUser.includes(name) || !process.version.startsWith(TRIED_VERSION)) return;
  changed.set(name, { value, original });
  apply(name, value);
}

/** Runs a synchronous action with the flags that the process had at its start. */
export function withOriginalFlags(action: () => void): void {
  for (const [name, { original }] of changed) apply(name, original);
  try {
    action();
  } finally {
    for (const [name, { value }] of changed) apply(name, value);
  }
}

function apply(name: string, value: Value): void {
  setFlagsFromString(typeof value === 'number' ? `--${name}=${value}` : `--${value ? '' : 'no-'}${name}`);
}
