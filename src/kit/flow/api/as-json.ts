/** The type that a value has after a journal has stored it. */

type Primitive = string | number | boolean | null | undefined;
type JsonValue = Primitive | readonly JsonValue[] | { readonly [name: string]: JsonValue };
type Method = (...args: never) => unknown;
/** JSON drops the content of these, so the kit refuses them, or their use. */
type Lost =
  | bigint
  | symbol
  | Method
  | ReadonlyMap<unknown, unknown>
  | ReadonlySet<unknown>
  | ArrayBufferView
  | ArrayBuffer
  | PromiseLike<unknown>
  | RegExp
  | Response;

/**
 * Type of a result, input or message after it has been stored as JSON. A `Date` is a `string`, as
 * is any other value whose `toJSON` returns one. An object has no methods. A part that JSON cannot
 * hold, such as a `Set` or a `Buffer`, is `unknown`, so that its use does not compile.
 *
 * @example
 * // A generic wrapper of a step.
 * function logged<T>(run: Run, name: string, work: () => Promise<T>): Promise<AsJson<T>> {
 *   return run.step(name, () => work().finally(() => log(name)));
 * }
 */
export type AsJson<T> = unknown extends T
  ? T
  : T extends JsonValue | void
    ? T
    : T extends Lost
      ? unknown
      : T extends { toJSON(): infer Json }
        ? AsJson<Json>
        : T extends readonly unknown[]
          ? { [Index in keyof T]: AsJson<T[Index]> }
          : {
              [Name in keyof T as Name extends symbol ? never : IsMethod<T[Name]> extends true ? never : Name]: AsJson<
                T[Name]
              >;
            };

type IsMethod<T> = unknown extends T
  ? false
  : [T] extends [null | undefined]
    ? false
    : [T] extends [Method | undefined]
      ? true
      : false;

/**
 * Equals `T`, but TypeScript infers from it with the same low priority as from `AsJson<T>`.
 * Otherwise `(run: Run, order: Order) => …` would take its input, `unknown`, from `run`.
 */
export type Weak<T> = [T] extends [unknown] ? T : never;
