/** Runs the transaction of `withFence` on a connection of `pg`. */
import { invalid } from '../../errors.ts';
import { handleOf, withGate, type Call, type Work } from './connection-handle.ts';
import { isInTransaction } from './sql-drivers.ts';
import { isIdleTimeout, refuseOpenTransaction, type FencedWork } from './fenced-work.ts';
import { StatementGate } from './statement-gate.ts';

/** A client of `pg`. */
export interface PgConnection {
  query(
    text: string,
    values?: unknown[],
  ): PromiseLike<{ readonly rows: readonly unknown[]; readonly command?: string }>;
  on?(event: 'error', listener: (error: unknown) => void): unknown;
  off?(event: 'error', listener: (error: unknown) => void): unknown;
}

/** First argument of `query`, unless that is a text. A cursor or stream has `submit`. */
interface QueryConfig {
  readonly text?: string;
  readonly submit?: unknown;
  readonly callback?: unknown;
}

/** Both times are equal only in the first statement of a transaction. */
const OPEN_TRANSACTION = 'select now() <> statement_timestamp() as is_open';

/** `release` returns the connection to its pool. It is called once, whatever fails. */
export async function inPg(
  connection: PgConnection,
  fenced: FencedWork,
  work: Work,
  release?: (isBroken: boolean) => void,
): Promise<unknown> {
  const breaks: unknown[] = [];
  const noteBreak = (error: unknown): void => void breaks.push(error);
  // Without a listener, `pg` ends the process when the server closes the connection.
  connection.on?.('error', noteBreak);
  try {
    const isPooled = release !== undefined;
    refuseOpenTransaction(connection, isInTransaction(connection) ?? (!isPooled && (await askIfOpen(connection))));
    const gate = new StatementGate('postgres', connection);
    const call = (gateOf: () => StatementGate): unknown => work(pgHandle(connection, gateOf));
    let isCommitOpen = false;
    try {
      await fenced.claim(connection);
      const modes = await fenced.modes(async (text) => (await connection.query(text)).rows);
      await connection.query(`begin ${modes}`.trimEnd());
      const result = await fenced.run(connection, gate, () =>
        isPooled ? call(() => gate) : withGate(connection, gate, call),
      );
      isCommitOpen = breaks.length === 0;
      if ((await connection.query('commit')).command !== 'ROLLBACK') return result;
      isCommitOpen = false;
      throw invalid(
        'PostgreSQL has rolled the transaction back: the function of withFence() has caught the error of a statement. ' +
          'Throw it, or use a savepoint',
      );
    } catch (error) {
      isCommitOpen &&= !isIdleTimeout(error);
      if (isCommitOpen) fenced.commitFailed(error);
      // After a failed claim, the statement only shows whether the connection still works.
      await connection.query('rollback').then(undefined, noteBreak);
      if (breaks.length > 0 && !isCommitOpen) fenced.explainBreak(breaks.find(isIdleTimeout) ?? error);
      throw error;
    }
  } finally {
    // A broken connection may report its end a second time.
    if (breaks.length === 0) connection.off?.('error', noteBreak);
    release?.(breaks.length > 0 || isInTransaction(connection) === true);
  }
}

/** Older versions of `pg` do not tell whether a transaction is open. */
async function askIfOpen(connection: PgConnection): Promise<boolean> {
  const { rows } = await connection.query(OPEN_TRANSACTION);
  return (rows[0] as { readonly is_open?: unknown } | undefined)?.is_open === true;
}

function pgHandle(connection: PgConnection, gateOf: () => StatementGate): never {
  return handleOf(connection, (name, method, args) => {
    if (name === 'query') return query(gateOf(), method, args);
    // The pool would give the open transaction to another caller.
    return name === 'release' ? undefined : method(...args);
  });
}

/** Answers as `pg` does: to the callback if the call has one, otherwise with a promise. */
function query(gate: StatementGate, send: Call, [first, ...rest]: unknown[]): unknown {
  const config = typeof first === 'string' ? { text: first } : (first as QueryConfig);
  const { text = '', submit, callback: ownCallback }: QueryConfig = config;
  if (submit !== undefined) {
    if (gate.admit(text) !== text) throw invalid('a cursor or stream cannot begin or end a transaction of withFence()');
    return send(first, ...rest);
  }
  const callback = (typeof rest.at(-1) === 'function' ? rest.pop() : ownCallback) as Call | undefined;
  const result = new Promise((resolve, reject) => {
    const admitted = gate.admit(text);
    const args = admitted === text ? [first, ...rest] : [admitted];
    if (callback === undefined) resolve(send(...args));
    else send(...args, (error: Error | null, rows: unknown) => (error ? reject(error) : resolve(rows)));
  });
  // The caller must see the refusal of a late statement, even as an unhandled rejection.
  if (!gate.hasEnded) gate.track(result);
  return callback === undefined ? result : void result.then((rows) => callback(null, rows), callback);
}
