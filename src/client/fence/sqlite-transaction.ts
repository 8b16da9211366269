/** Runs the transaction of `withFence` on `node:sqlite`, `better-sqlite3` and `bun:sqlite`. */
import { statementsOf } from '../../base/sql-statements.ts';
import { handleOf, withHandle, type Call, type GateOf, type Intercept, type Work } from './connection-handle.ts';
import { isInTransaction, type SqliteDatabase } from './sql-drivers.ts';
import { refuseOpenTransaction, type FencedWork } from './fenced-work.ts';
import { StatementGate } from './statement-gate.ts';

export type Sqlite = SqliteDatabase & { exec(text: string): unknown };

/** Methods that execute a prepared statement, or a template of a tag store. */
const EXECUTING: ReadonlySet<PropertyKey> = new Set(['run', 'get', 'all', 'values', 'iterate']);
const QUERY = /^(?:values|with)\b/u;
const WRITE = /\b(?:insert|update|delete|replace into)\b/u;

export async function inSqlite(db: Sqlite, fenced: FencedWork, work: Work): Promise<unknown> {
  refuseOpenTransaction(db);
  fenced.claimInSqlite(db);
  const gate = new StatementGate('sqlite', db, fenced);
  const isOpen = (): boolean => !gate.isConcluded || isInTransaction(db) === true;
  db.exec('begin immediate');
  try {
    fenced.checkInSqlite(db);
    let result = withHandle(db, fenced, gate, (gateOf) => sqliteHandle(db, gateOf), work);
    // Without an `await`, no other code can use the connection before the commit.
    if (typeof (result as PromiseLike<unknown> | null)?.then === 'function') {
      result = await result;
      await gate.settle();
    } else gate.finish();
    if (!isOpen()) return result;
    fenced.guard();
    db.exec('commit');
    return result;
  } catch (error) {
    gate.end();
    gate.hasFailed = true;
    // After some errors, SQLite has rolled back by itself.
    if (isInTransaction(db) ?? isOpen()) rollBack(db, gate);
    throw error;
  }
}

function rollBack(db: Sqlite, gate: StatementGate): void {
  try {
    db.exec('rollback');
  } catch {
    // `better-sqlite3` refuses even a rollback beside an iterator that was not read to its end.
    for (const close of gate.streams) close();
    db.exec('rollback');
  }
}

function sqliteHandle(db: Sqlite, gateOf: GateOf): never {
  /** An iterator executes its statement only when it is read. */
  const rowsHandle = (rows: Iterator<unknown>, text: string, statement: unknown): unknown => {
    const close = (): unknown => rows.return?.();
    const open = gateOf()?.streams.add(close);
    let isQuery: boolean | undefined;
    const onCall: Intercept = (name, method, args) => {
      if (typeof name === 'symbol') return method(...args);
      // Helpers such as `map` and `toArray` must call the `next` of the handle.
      if (name !== 'next' && name !== 'return') return (Reflect.get(rows, name) as Call).apply(handle, args);
      const gate = name === 'next' ? gateOf() : null;
      if (gate !== null && !(gate.hasEnded && (isQuery ??= onlyReads(text)))) gate.admit();
      const step = method(...args) as IteratorResult<unknown>;
      if (step.done === true) open?.delete(close);
      return step;
    };
    const handle: unknown = handleOf(rows, onCall, { name: 'statement', handle: statement });
    return handle;
  };
  const statementHandle = (statement: unknown, prepared: string | null): unknown => {
    const onCall: Intercept = (name, method, args) => {
      if (!EXECUTING.has(name)) return method(...args);
      const text = prepared ?? (args[0] as readonly string[]).join('?');
      if (prepared !== null && !Object.hasOwn(statement as object, name)) refuseShift(statement as object, args[0]);
      const gate = gateOf();
      // A late branch may still read.
      const admitted = gate === null || (gate.hasEnded && onlyReads(text)) ? text : gate.admit(text);
      const result = admitted === text ? method(...args) : (db.prepare(admitted) as Record<PropertyKey, Call>)[name]!();
      gate?.committer.onResult?.(result);
      return name === 'iterate' ? rowsHandle(result as Iterator<unknown>, text, handle) : result;
    };
    const parent = { name: prepared === null ? 'db' : 'database', handle: connection };
    const handle: unknown = handleOf(statement as object, onCall, parent);
    return handle;
  };
  const connection: unknown = handleOf(db, (name, method, args) => {
    const [text, ...values] = args as [string];
    const gate = gateOf();
    if (name === 'exec' || name === 'run') return method(gate?.admit(text) ?? text, ...values);
    if (name === 'prepare' || name === 'query') return statementHandle(method(...args), text);
    if (name === 'createTagStore') return statementHandle(method(...args), null);
    // Other methods may write, like `pragma`.
    gate?.admit();
    return method(...args);
  });
  return connection as never;
}

/**
 * `node:sqlite` refuses to bind an object such as a Date, except as the first value. It takes that
 * for an object of named values, and silently shifts the others, so an update finds no row.
 */
function refuseShift(statement: object, first: unknown): void {
  const toJSON = (first as { toJSON?: Call } | null | undefined)?.toJSON;
  if (typeof first !== 'object' || ArrayBuffer.isView(first)) return;
  // Only statements of `node:sqlite` have this method. The name of their class has changed.
  if (typeof toJSON !== 'function' || !('setReadBigInts' in statement)) return;
  if (typeof toJSON.call(first) === 'object') return;
  throw new TypeError('SQLite cannot bind the object that is the first value of the statement: pass its text');
}

function onlyReads(text: string): boolean {
  const { words } = statementsOf(text, 'sqlite')[0]!;
  return words.startsWith('select') || (QUERY.test(words) && !WRITE.test(words));
}
