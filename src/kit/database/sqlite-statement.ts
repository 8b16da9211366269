/** Statements of `node:sqlite` with the parameters `$1`, `$2` and so on. */
import { KvorumError } from '../../errors.ts';

/** Part of `DatabaseSync` that the kit uses. */
export interface SqliteConnection {
  readonly isTransaction: boolean;
  exec(text: string): void;
  prepare(text: string): SqliteStatement;
}

interface SqliteStatement {
  all(...values: unknown[]): unknown[];
  run(...values: never[]): { readonly changes: number | bigint };
  columns(): readonly unknown[];
}

/** Returns a connection that calls `note` with each of its errors. */
export function withNotedErrors(db: SqliteConnection, note: (error: unknown) => void): SqliteConnection {
  const noted = <T>(call: () => T): T => {
    try {
      return call();
    } catch (error) {
      note(error);
      throw error;
    }
  };
  return {
    get isTransaction() {
      return db.isTransaction;
    },
    exec: (text) => noted(() => db.exec(text)),
    prepare: (text) => {
      const statement = noted(() => db.prepare(text));
      return {
        all: (...values) => noted(() => statement.all(...values)),
        run: (...values) => noted(() => statement.run(...values)),
        columns: () => statement.columns(),
      };
    },
  };
}

/** Returns a connection that prepares each text once. For few different texts only. */
export function withKeptStatements(db: SqliteConnection): SqliteConnection {
  const statements = new Map<string, SqliteStatement>();
  return {
    get isTransaction() {
      return db.isTransaction;
    },
    exec: (text) => db.exec(text),
    prepare: (text) => {
      const statement = statements.get(text) ?? db.prepare(text);
      statements.set(text, statement);
      return statement;
    },
  };
}

/** Quoted text and comments, or else a parameter or the end of a statement. */
const PIECE =
  /'(?:[^']|'')*'|"(?:[^"]|"")*"|`[^`]*`|\[[^\]]*\]|--[^\n]*|\/\*[^]*?\*\/|\$(?<number>\d+)|(?<other>[?;])/gu;
/** Spaces, comments and empty statements. */
const GAP = String.raw`^(?:\s|;|--[^\n]*(?:\n|$)|/\*(?:[^*]|\*(?!/))*\*/)*`;
const NOTHING = new RegExp(`${GAP}$`, 'u');

export class PreparedStatement {
  readonly #statement: SqliteStatement;
  readonly #returnsRows: boolean;
  readonly #names: readonly string[];

  constructor(db: SqliteConnection, text: string, parameters: number) {
    this.#statement = db.prepare(text);
    this.#returnsRows = this.#statement.columns().length > 0;
    this.#names = Array.from({ length: parameters }, (_, i) => `$${i + 1}`);
  }

  run(values: readonly unknown[]): { rows: unknown[]; rowCount: number } {
    if (values.length !== this.#names.length) {
      throw new KvorumError(
        'ERR_INVALID_ARGUMENT',
        `the statement has ${this.#names.length} parameters, but ${values.length} values were given`,
      );
    }
    const bound: Record<string, unknown> = {};
    for (const [i, name] of this.#names.entries()) bound[name] = sqliteValue(name, values[i]);
    if (this.#returnsRows) {
      const rows = this.#statement.all(bound);
      return { rows, rowCount: rows.length };
    }
    return { rows: [], rowCount: Number(this.#statement.run(bound as never).changes) };
  }
}

/**
 * Returns the number of parameters, or null if the text has several statements. Throws
 * ERR_INVALID_ARGUMENT for the parameter `?`, which SQLite would read as null.
 */
export function countParameters(text: string): number | null {
  let count = 0;
  for (const match of text.matchAll(PIECE)) {
    const { number, other } = match.groups!;
    if (number !== undefined) count = Math.max(count, Number(number));
    if (other === '?') {
      throw new KvorumError(
        'ERR_INVALID_ARGUMENT',
        'write the parameters of a statement as $1, $2 and so on, not as ?',
      );
    }
    if (other === ';' && !NOTHING.test(text.slice(match.index))) return null;
  }
  return count;
}

/** Converts a value as `pg` does, so that a service can change its database. */
function sqliteValue(name: string, value: unknown): unknown {
  switch (typeof value) {
    case 'undefined':
      return null;
    case 'boolean':
      return value ? 1 : 0;
    case 'number':
      // `node:sqlite` binds each number as a float: 7 would become the text 7.0, and 7 / 2 = 3.5.
      return Number.isSafeInteger(value) ? BigInt(value) : value;
    case 'function':
    case 'symbol':
      throw new KvorumError('ERR_INVALID_ARGUMENT', `the value of ${name} is a ${typeof value}`);
    case 'object':
      if (value === null || ArrayBuffer.isView(value)) return value;
      return value instanceof Date ? value.toISOString() : JSON.stringify(value);
    default:
      return value;
  }
}
