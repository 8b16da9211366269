/**
 * Copies of bytes at the boundary to a caller. Bytes that a caller gives or gets are the caller's:
 * no later change of them reaches the store, a cache, a peer or another caller.
 *
 * Inside a node, values are shared views of records, caches and batches of watches, and nothing
 * writes to them. The servers only encode these views, so they need no copy. The copies are made
 * where a program gets or gives the bytes themselves: in the node that `startNode` returns, and in
 * the transports of the client. The client copies its arguments with `src/client/bytes.ts`.
 */
import { KvorumError } from '../errors.ts';

/**
 * Returns `data` with a copy of all bytes in it, down to `depth` levels of lists and objects. Parts
 * without bytes stay the same objects. Data of a caller needs a `depth`, since it may have cycles.
 */
export function withOwnBytes<T>(data: T, depth = Infinity): T {
  if (typeof data !== 'object' || data === null) return data;
  // The tag also identifies the bytes of another realm, which `instanceof` does not.
  if (ArrayBuffer.isView(data)) {
    const view = data as unknown as Uint8Array;
    return view[Symbol.toStringTag] === 'Uint8Array' ? (new Uint8Array(view) as T) : data;
  }
  if (depth === 0) return data;
  if (Array.isArray(data)) {
    const items = data.map((item: unknown) => withOwnBytes(item, depth - 1));
    return items.some((item, at) => item !== data[at]) ? (items as T) : data;
  }
  let copy: T | undefined;
  for (const name in data) {
    const field = data[name];
    if (typeof field !== 'object') continue;
    const own = withOwnBytes(field, depth - 1);
    if (own !== field) (copy ??= shallowCopy(data))[name] = own;
  }
  return copy ?? data;
}

/** Keeps inherited fields, which count as options too. */
function shallowCopy<T extends object>(data: T): T {
  const prototype = Object.getPrototypeOf(data) as object | null;
  return prototype === Object.prototype ? { ...data } : Object.assign(Object.create(prototype) as T, data);
}

/** Throws the error of a call, with copies of the bytes in it, such as `details.current.value`. */
export function throwWithOwnBytes(error: unknown): never {
  // Only an error that was made for one call has bytes.
  if (KvorumError.is(error)) {
    const details = withOwnBytes(error.details, 2);
    if (details !== error.details) Object.assign(error, { details });
  }
  throw error;
}
