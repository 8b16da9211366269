/**
 * Converts values as JavaScript programs have them, from a database or a query string: `lock(42)`
 * is the lock `'42'`. Only a value with one clear meaning is converted, before any transport sees
 * it. Any other value is returned as it is, and the check of its type refuses it.
 */

/** Text of a number, a flag, or an object that has a text of its own, such as an ObjectId. */
export function asText<T>(value: T): T | string {
  if (typeof value === 'bigint' || typeof value === 'boolean' || Number.isFinite(value)) return String(value);
  if (typeof value !== 'object' || typeof value?.toString !== 'function') return value;
  // The text of a Date depends on the time zone, and `[1, 2]` has that of `['1,2']`.
  if (/ (?:Date|Array|RegExp|Error)\]/u.test(Object.prototype.toString.call(value))) return value;
  const text = String(value);
  // Different objects, or bytes that are not UTF-8, would share a name.
  return /^\[object |\uFFFD/u.test(text) ? value : text;
}

export function asNumber<T>(value: T): T | number {
  const text = asText(value);
  return typeof text === 'string' && /^\d+$/u.test(text) ? Number(text) : value;
}

const FLAGS = new Map<unknown, boolean>(Object.entries({ true: true, 1: true, false: false, 0: false }));

const CONVERSIONS = {
  string: asText,
  number: asNumber,
  boolean: (value: unknown): unknown => FLAGS.get(asText(value)) ?? value,
};

/** Types of the options that calls pass on as they are. A name has one type in all calls. */
export const TYPES: Readonly<Record<string, keyof typeof CONVERSIONS>> = {
  revision: 'number',
  limit: 'number',
  prev: 'boolean',
  inParts: 'boolean',
  consistency: 'string',
  cursor: 'string',
  after: 'string',
  contentType: 'string',
  filter: 'string',
  lease: 'string',
};

/** Whether the option `once` is a string that the cluster takes as a key. */
export function isOnceKey(once: unknown): once is string {
  return typeof once === 'string' && once.length > 0 && once.length <= 255;
}

/** Converts the loose values among the options. `known`: the names of the call's options. */
export function convertOptions(options: Readonly<Record<string, unknown>>, known: object): object {
  let changes: Record<string, unknown> | undefined;
  for (const name in TYPES) {
    const value = options[name] ?? null;
    if (value === null || typeof value === TYPES[name] || (name === 'lease' && typeof value === 'object')) continue;
    (changes ??= {})[name] = CONVERSIONS[TYPES[name]!](value);
  }
  const once = options['once'] as { readonly key?: unknown } | string | boolean | null | undefined;
  const key = typeof once === 'object' ? once?.key : undefined;
  // As the text `false`, a missing key would make all such writes repeat the first one.
  if (typeof key !== 'boolean' && asText(key) !== key && (once as { readonly ttl?: unknown }).ttl === undefined) {
    (changes ??= {})['once'] = { ...(once as object), key: asText(key) };
  } else if (isOnceKey(once) && (known as { readonly once?: { readonly ttl?: 1 } }).once?.ttl === undefined) {
    // `transact` has further fields in `once`, and reads a string itself, without this slow copy.
    (changes ??= {})['once'] = { key: once };
  }
  // The prototype keeps the options that an instance of a class inherits.
  return changes === undefined ? options : { __proto__: options, ...options, ...changes };
}
