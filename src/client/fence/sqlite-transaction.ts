/** Runs the transaction of `withFence` on `node:sqlite`, `better-sqlite3` and `bun:sqlite`. */
import { statementsOf } from '../../base/sql-statements.ts';
import { handleOf, withGate, type Call, type Intercept, type Work } from './connection-handle.ts';
import { isInTransaction, type SqliteDatabase } from './sql-drivers.ts';
import { refuseOpenTransaction, type FencedWork } from './fenced-work.ts';
import { StatementGate } from './statement-gate.ts';

export type Sqlite = SqliteDatabase & { exec(text: string): unknown };

/** Methods that execute a prepared statement, or a template of a tag store. */
const EXECUTING: ReadonlySet<PropertyKey> = new Set(['run', 'get', 'all', 'values', 'iterate']);
const QUERY = /^(?:values|with)\b/u;
const WRITE = /\b(?:insert|update|delete|replace into)\b/u;

/** Iterators that the function of each transaction has opened, and not finished. */
const ITERATORS = new WeakMap<StatementGate, Set<Iterator<unknown>>>();

export async function inSqlite(db: Sqlite, fenced: FencedWork, work: Work): Promise<unknown> {
  refuseOpenTransaction(db);
  fenced.claimInSqlite(db);
  const gate = new StatementGate('sqlite', db);
  ITERATORS.set(gate, new Set());
  db.exec('begin immediate');
  try {
    fenced.checkInSqlite(db);
    let result = withGate(db, gate, (gateOf) => work(sqliteHandle(db, gateOf)));
    // Without an `await`, no other code can use the connection before the commit.
    if (typeof (result as PromiseLike<unknown> | null)?.then === 'function') {
      result = await result;
      await gate.settle();
    } else gate.finish();
    fenced.guard();
    const isRolledBack = gate.isConcluded && isInTransaction(db) === false;
    if (!isRolledBack) db.exec('commit');
    return result;
  } catch (error) {
    gate.end();
    // After some errors, SQLite has rolled back by itself.
    if (isInTransaction(db) !== false) rollBack(db, gate);
    throw error;
  }
}

function rollBack(db: Sqlite, gate: StatementGate): void {
  try {
    db.exec('rollback');
  } catch {
    // `better-sqlite3` refuses even a rollback beside an iterator that was not read to its end.
    for (const iterator of ITERATORS.get(gate)!) iterator.return?.();
    db.exec('rollback');
  }
}

function sqliteHandle(db: Sqlite, gateOf: () => StatementGate): never {
  /** An iterator executes its statement only when it is read. */
  const rowsHandle = (rows: Iterator<unknown>, text: string, statement: unknown): unknown => {
    const open = ITERATORS.get(gateOf())!.add(rows);
    let isQuery: boolean | undefined;
    const onCall: Intercept = (name, method, args) => {
      if (typeof name === 'symbol') return method(...args);
      // Helpers such as `map` and `toArray` must call the `next` of the handle.
      if (name !== 'next' && name !== 'return') return (Reflect.get(rows, name) as Call).apply(handle, args);
      if (name === 'next' && !(gateOf().hasEnded && (isQuery ??= onlyReads(text)))) gateOf().admit();
      const step = method(...args) as IteratorResult<unknown>;
      if (step.done === true) open.delete(rows);
      return step;
    };
    const handle: unknown = handleOf(rows, onCall, { name: 'statement', handle: statement });
    return handle;
  };
  const statementHandle = (statement: unknown, prepared: string | null): unknown => {
    const onCall: Intercept = (name, method, args) => {
      if (!EXECUTING.has(name)) return method(...args);
      const text = prepared ?? (args[0] as readonly string[]).join('?');
      // A program may keep a query, and read with it outside of any transaction.
      if (gateOf().hasEnded && onlyReads(text)) return method(...args);
      const admitted = gateOf().admit(text);
      const result = admitted === text ? method(...args) : (db.prepare(admitted) as Record<PropertyKey, Call>)[name]!();
      return name === 'iterate' ? rowsHandle(result as Iterator<unknown>, text, handle) : result;
    };
    const parent = { name: prepared === null ? 'db' : 'database', handle: connection };
    const handle: unknown = handleOf(statement as object, onCall, parent);
    return handle;
  };
  const connection: unknown = handleOf(db, (name, method, args) => {
    const [text, ...values] = args as [string];
    if (name === 'exec' || name === 'run') return method(gateOf().admit(text), ...values);
    gateOf().admit();
    if (name === 'prepare' || name === 'query') return statementHandle(method(...args), text);
    return name === 'createTagStore' ? statementHandle(method(...args), null) : method(...args);
  });
  return connection as never;
}

function onlyReads(text: string): boolean {
  const { words } = statementsOf(text, 'sqlite')[0]!;
  return words.startsWith('select') || (QUERY.test(words) && !WRITE.test(words));
}
