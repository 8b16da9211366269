/**
 * The kit shares no stored value with the code of the user, which may change what it gets. Each
 * input, result, message, error field, setting and cached value leaves the kit through `ownCopy`.
 */
import { isPlainObject } from '../base/stored-json.ts';
import { isPlaceholder } from './placeholders.ts';

/**
 * Returns a deep copy of plain objects, arrays, maps, sets and dates. Other objects are shared: the
 * private state of a class cannot be copied, and a frozen object needs no copy.
 */
export function ownCopy<T>(value: T): T {
  return typeof value === 'object' && value !== null ? (copyOf(value, new Map()) as T) : value;
}

/** `copies`: object → its copy, since an object may occur twice, or contain itself. */
function copyOf(value: unknown, copies: Map<object, object>): unknown {
  if (typeof value !== 'object' || value === null || isPlaceholder(value) || Object.isFrozen(value)) return value;
  const earlier = copies.get(value);
  if (earlier !== undefined) return earlier;
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (prototype === Date.prototype) return new Date((value as Date).getTime());
  if (prototype === Map.prototype) {
    const map = new Map<unknown, unknown>();
    copies.set(value, map);
    // Keys are found by their identity.
    for (const [key, member] of value as Map<unknown, unknown>) map.set(key, copyOf(member, copies));
    return map;
  }
  if (prototype === Set.prototype) return new Set(value as Set<unknown>);
  if (Array.isArray(value) && Array.isArray(prototype)) {
    const array: unknown[] = [];
    copies.set(value, array);
    for (const member of value) array.push(copyOf(member, copies));
    return array;
  }
  if (!isPlainObject(value)) return value;
  const copy: Record<string, unknown> = { ...value };
  if (prototype !== Object.prototype) Object.setPrototypeOf(copy, prototype);
  copies.set(value, copy);
  for (const name of Object.keys(copy)) copy[name] = copyOf(copy[name], copies);
  return copy;
}
