/** Stores results of which JSON drops parts, and reads them with placeholders for these parts. */
import {
  INVALID_DATE,
  isWritingJson,
  lossError,
  notJson,
  NULL_KINDS,
  placeholders,
  stringify,
  type LostPart,
} from '../base/stored-json.ts';

const lostUses = new WeakSet<Error>();

/**
 * Returns the data of a value as JSON, and the parts that JSON drops. Unlike `jsonText`, it accepts
 * what the objects of libraries contain: methods are left out, and an error becomes its name,
 * message and fields.
 */
export function dataText(what: string, value: unknown): { readonly text: string; readonly lost: readonly LostPart[] } {
  if (typeof value === 'function' || typeof value === 'symbol') throw notJson(what, `a ${typeof value}`);
  return stringify(what, value, (part) => {
    if (typeof part === 'function' || typeof part === 'symbol') return undefined;
    if (typeof part !== 'object' || part === null || placeholders.has(part) || !(part instanceof Error)) return part;
    return Object.assign({ name: part.name, message: part.message }, part);
  });
}

/**
 * Changes parsed JSON so that each use of a lost part throws ERR_INVALID_ARGUMENT. A program that
 * ignores the part continues: many steps return a `Response` that nothing reads.
 */
export function withPlaceholders(what: string, parsed: unknown, lost: readonly LostPart[]): unknown {
  const root = { value: parsed };
  for (const part of lost) {
    const names = ['value', ...part.path];
    const name = names.pop()!;
    const holder = names.reduce<object>((outer, each) => Reflect.get(outer, each) as object, root);
    const refuse = (): never => {
      const error = lossError(what, part);
      lostUses.add(error);
      throw error;
    };
    const get = (): unknown => {
      if (!isWritingJson()) refuse();
      return part.kind === INVALID_DATE ? new Date(Number.NaN) : Number(part.kind);
    };
    // An object in place of a number would pass a test such as `if (total)`.
    const property = NULL_KINDS.has(part.kind)
      ? { get, set: (value: unknown) => void Object.defineProperty(holder, name, { value, writable: true }) }
      : { value: placeholder(part.kind, refuse) };
    Object.defineProperty(holder, name, property);
  }
  return root.value;
}

function placeholder(kind: string, refuse: () => never): object {
  // Promises read `then`. JSON reads `toJSON` before `stringify` can recognize the placeholder.
  const get = (_: object, name: string | symbol): undefined =>
    name === 'then' || name === 'toJSON' ? undefined : refuse();
  const proxy = new Proxy({}, { get, has: refuse, ownKeys: refuse, getPrototypeOf: refuse });
  placeholders.set(proxy, kind);
  return proxy;
}

/** Whether a program has caused this error by using a lost part. */
export function isUseOfLostPart(error: unknown): boolean {
  return error instanceof Error && lostUses.has(error);
}

export function isPlaceholder(value: object): boolean {
  return placeholders.has(value);
}
