/** Values of the user that are stored as JSON, and must come back as they were. */
import { invalid, messageOf, type KvorumError } from '../errors.ts';

/** Part of a value whose content JSON drops, such as a `Set`. */
export interface LostPart {
  /** Names of the properties that lead to the part. Empty for the whole value. */
  readonly path: readonly string[];
  /** For example `a Set` or `NaN`. */
  readonly kind: string;
}

/** Objects whose content JSON drops, also if they have properties. */
const LOSSY = [Map, Set, WeakMap, WeakSet, Promise, Error, RegExp, ArrayBuffer];
/** Objects that JSON writes as their primitive value. */
const BOXES = [String, Number, Boolean];
export const INVALID_DATE = 'an invalid Date';
/** Kinds of the parts that JSON writes as null. */
export const NULL_KINDS: ReadonlySet<string> = new Set(['NaN', 'Infinity', '-Infinity', INVALID_DATE]);

/** Placeholder → kind of the object that it stands for. */
export const placeholders = new WeakMap<object, string>();
/** `stringify` runs. A lost number then has its value, so that it is recognized as lost again. */
let isWriting = false;

/**
 * Returns a value as JSON. Throws ERR_INVALID_ARGUMENT for a value that JSON drops or changes, such
 * as a function, a `Map` or `NaN`. Dates become text, and undefined properties are left out. `what`
 * names the value in the error.
 */
export function jsonText(what: string, value: unknown, convert = (part: unknown): unknown => part): string {
  const { text, lost } = stringify(what, value, convert);
  if (lost[0] !== undefined) throw lossError(what, lost[0]);
  return text;
}

/** Throws like `jsonText`, but accepts a method: JSON leaves out a field that is a function. */
export function refuseLostData(what: string, value: unknown): void {
  const isMethod = ({ path, kind }: LostPart): boolean => kind === 'a function' && /\D/u.test(path.at(-1) ?? '');
  const lost = stringify(what, value, (part) => part).lost.find((part) => !isMethod(part));
  if (lost !== undefined) throw lossError(what, lost);
}

export function lossError(what: string, part: LostPart): KvorumError {
  return notJson(what, lossText(part));
}

/** Returns the place and the kind of a part, for example `"order.items" is a Set`. */
export function lossText({ path, kind }: LostPart): string {
  return path.length === 0 ? kind : `${JSON.stringify(path.join('.'))} is ${kind}`;
}

/** Whether a value is being written, so that a lost number must not throw. */
export function isWritingJson(): boolean {
  return isWriting;
}

/** `convert` returns the value that is written in place of a part. */
export function stringify(
  what: string,
  value: unknown,
  convert: (part: unknown) => unknown,
): { readonly text: string; readonly lost: readonly LostPart[] } {
  const lost: LostPart[] = [];
  /** Objects from the whole value to the current part. */
  const holders: { readonly name: string; readonly value: unknown }[] = [];
  function replace(this: Readonly<Record<string, unknown>>, name: string, given: unknown): unknown {
    while (holders.length > 0 && holders.at(-1)!.value !== this) holders.pop();
    // `toJSON` has turned a `Buffer` into an object, which would come back without its methods.
    const original = typeof given === 'object' ? this[name] : given;
    const part = convert(ArrayBuffer.isView(original) ? original : given);
    const kind = part === null && isInvalidDate(original) ? INVALID_DATE : lostKind(part);
    if (kind === null) {
      if (typeof part === 'object' && part !== null) holders.push({ name, value: part });
      return part;
    }
    const loss = { path: [...holders.map((holder) => holder.name), name].slice(1), kind };
    if (typeof part === 'bigint') throw new TypeError(lossText(loss));
    lost.push(loss);
    return NULL_KINDS.has(kind) ? null : {};
  }
  let text: string | undefined;
  const wasWriting = isWriting;
  isWriting = true;
  try {
    text = JSON.stringify(value, replace) as string | undefined;
  } catch (error) {
    throw notJson(what, messageOf(error), error);
  } finally {
    isWriting = wasWriting;
  }
  if (text === undefined) throw notJson(what, 'undefined is not JSON');
  return { text, lost };
}

function isInvalidDate(value: unknown): boolean {
  return value instanceof Date && Number.isNaN(value.getTime());
}

/** Returns null for a value that JSON keeps. */
function lostKind(value: unknown): string | null {
  switch (typeof value) {
    case 'function':
    case 'symbol':
    case 'bigint':
      return `a ${typeof value}`;
    case 'number':
      return Number.isFinite(value) ? null : String(value);
    case 'object':
      return value === null ? null : (placeholders.get(value) ?? lostObjectKind(value));
    default:
      return null;
  }
}

function lostObjectKind(value: object): string | null {
  if (Array.isArray(value) || isPlainObject(value)) return null;
  if (value instanceof Promise) return 'a Promise: await it';
  const isLost = LOSSY.some((type) => value instanceof type) || ArrayBuffer.isView(value) || hasOnlyHiddenState(value);
  if (!isLost) return null;
  const tag: unknown = Reflect.get(value, Symbol.toStringTag);
  const name = typeof tag === 'string' ? tag : value.constructor.name;
  return `${/^[AEIO]/u.test(name) ? 'an' : 'a'} ${name}`;
}

/** Whether an object has a class with members, but no property that JSON writes: a `Response`. */
function hasOnlyHiddenState(value: object): boolean {
  if (BOXES.some((type) => value instanceof type)) return false;
  if (Object.keys(value).length > 0) return false;
  return Symbol.toStringTag in value || Reflect.ownKeys(Object.getPrototypeOf(value) as object).length > 1;
}

/** Whether an object has no class. It may come from another realm, as in the tests of Jest. */
export function isPlainObject(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (prototype === null || prototype === Object.prototype) return true;
  return Object.getPrototypeOf(prototype) === null;
}

export function notJson(what: string, reason: string, cause?: unknown): KvorumError {
  const message = `${what} cannot be stored as JSON: ${reason}`;
  return invalid(message, { cause, details: { option: what } });
}
