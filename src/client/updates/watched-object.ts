/**
 * WatchedObject tells whether a function may have copied an object, by the fields that it has read.
 *
 * A mark that `{ ...order }` copies would tell that exactly, but `isDeepStrictEqual` sees each such
 * mark. It does not see accessors.
 */
export class WatchedObject {
  /** The object that the function gets. */
  readonly value: Record<PropertyKey, unknown> = {};
  /** The function has read all fields in their order, as a spread or `structuredClone` does. */
  wasCopied: boolean;
  readonly #unread: Set<number>;
  /** Position of the field that a copy would read next. */
  #next = 0;

  /** Reads count only while `call.isRunning`. */
  constructor(fields: readonly (readonly [string, unknown])[], call: { readonly isRunning: boolean }) {
    this.#unread = new Set(fields.keys());
    this.wasCopied = fields.length === 0;
    const own = this.value;
    for (const [at, [name, first]] of fields.entries()) {
      let field = first;
      const get = (): unknown => {
        if (!call.isRunning) return field;
        this.#unread.delete(at);
        this.#next = at === this.#next || at === 0 ? at + 1 : 0;
        this.wasCopied ||= this.#next === fields.length;
        return field;
      };
      function set(this: object, value: unknown): void {
        if (this === own) field = value;
        else Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true });
      }
      Object.defineProperty(own, name, { get, set, enumerable: true, configurable: true });
    }
  }

  /** The function has read all fields in any order, as `const { note, ...rest } = order` does. */
  get wasRead(): boolean {
    return this.#unread.size === 0;
  }
}
