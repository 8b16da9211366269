/** Runs the transaction of `withFence` on a connection of `pg`. */
import { handleOf, withHandle, type Call, type GateOf, type Work } from './connection-handle.ts';
import { hasSqlState, isInTransaction, isQueryTimeout, READ_ONLY } from './sql-drivers.ts';
import { isIdleTimeout, refuseOpenTransaction, ROLLBACK_MS, type FencedWork } from './fenced-work.ts';
import { rollbackEnded, ROLLING_BACK, withDeadline } from './late-answers.ts';
import { rolledBack, StatementGate, transactionEnded } from './statement-gate.ts';

/** A client of `pg`. */
export interface PgConnection {
  query(
    text: string | { readonly text: string; readonly query_timeout: number },
    values?: unknown[],
  ): PromiseLike<{ readonly rows: readonly unknown[]; readonly command?: string }>;
  readonly connection?: { readonly stream?: { readonly bytesRead?: number; readonly bytesWritten?: number } };
  end?(): unknown;
  on?(event: 'error', listener: (error: unknown) => void): unknown;
  off?(event: 'error', listener: (error: unknown) => void): unknown;
}

/** First argument of `query`, unless that is a text. A cursor or stream has `submit`. */
interface QueryConfig {
  readonly text?: string;
  readonly submit?: unknown;
  readonly callback?: unknown;
  once?(event: string, listener: () => void): unknown;
}

/** Both times are equal only in the first statement of a transaction. */
const OPEN_TRANSACTION = 'select now() <> statement_timestamp() as is_open';

/** The longest delay of a timer. `pg` takes 0 for the `query_timeout` of the client. */
const NO_TIMEOUT_MS = 2 ** 31 - 1;

/** Connections that `withFence` has taken from a pool. After its end, another caller has them. */
const lent = new WeakSet<object>();

/** `release` returns the connection to its pool. It is called once, whatever fails. */
export async function inPg(
  connection: PgConnection,
  fenced: FencedWork,
  work: Work,
  release?: (isBroken: boolean) => void,
): Promise<unknown> {
  const breaks: unknown[] = [];
  let isAbandoned = false;
  const noteBreak = (error: unknown): void => void breaks.push(error);
  // Without a listener, `pg` ends the process when the server closes the connection.
  connection.on?.('error', noteBreak);
  try {
    const isPooled = release !== undefined;
    if (!isPooled) await rollbackEnded(connection);
    refuseOpenTransaction(connection, isInTransaction(connection) ?? (!isPooled && (await askIfOpen(connection))));
    const gate = new StatementGate('postgres', connection, fenced);
    const wrap = (gateOf: GateOf): never => pgHandle(connection, gateOf);
    if (isPooled) lent.add(connection);
    else lent.delete(connection);
    let isCommitOpen = false;
    try {
      await fenced.claim(connection);
      const isChecked = await begin(connection, fenced);
      const call = (): unknown => withHandle(connection, fenced, gate, wrap, work);
      const result = await fenced.run(connection, gate, call, isChecked);
      isCommitOpen = breaks.length === 0;
      if ((await connection.query('commit')).command !== 'ROLLBACK') return result;
      isCommitOpen = false;
      throw rolledBack();
    } catch (error) {
      gate.hasFailed = true;
      isCommitOpen &&= !isIdleTimeout(error);
      if (isCommitOpen) fenced.commitFailed(error);
      // After a failed claim, the statement only shows whether the connection still works.
      const written = connection.connection?.stream?.bytesWritten;
      // After its `query_timeout`, `pg` would drop a queued rollback without having sent it.
      const isBusy = !isPooled && written !== undefined && (gate.isBusy || isQueryTimeout(error));
      const isDropped = connection.query(isBusy ? { text: 'rollback', query_timeout: NO_TIMEOUT_MS } : 'rollback').then(
        () => false,
        (cause: unknown) => (noteBreak(cause), isQueryTimeout(cause)),
      );
      const isQueued = isBusy || (written !== undefined && written === connection.connection?.stream?.bytesWritten);
      const isSilent = watchTraffic(connection);
      const isLate = await withDeadline(isDropped, ROLLBACK_MS, () => true);
      // A pool destroys the connection when it is released, and the server rolls back.
      if (isPooled) isAbandoned = isLate || hasSqlState(error, READ_ONLY);
      else if (isLate) rollBackLater(connection, isDropped, () => isSilent() && (!isQueued || gate.streams.size > 0));
      if (breaks.length > 0 && !isCommitOpen) fenced.explainBreak(breaks.find(isIdleTimeout) ?? error);
      throw error;
    }
  } finally {
    // A broken connection may report its end a second time.
    const isBroken = isAbandoned || breaks.length > 0;
    if (!isBroken) connection.off?.('error', noteBreak);
    release?.(isBroken || isInTransaction(connection) === true);
  }
}

/** Resolves with true if the fence has been checked too. A second check explains a refusal. */
async function begin(connection: PgConnection, fenced: FencedWork): Promise<boolean> {
  const text = `begin ${await fenced.modes(async (show) => (await connection.query(show)).rows)}`.trimEnd();
  const check = fenced.inlineCheck();
  const results: unknown = await connection.query(check === null ? text : `${text}; ${check}`);
  return check !== null && (results as readonly { readonly rows: readonly unknown[] }[])[1]?.rows.length === 1;
}

/**
 * Leaves a rollback in the queue of the program's own connection, ahead of its next statements.
 *
 * A slow statement ends sooner or later. But the connection is closed if `isStuck`: no byte has
 * moved for `ROLLBACK_MS`, although the rollback was sent, or while a cursor or stream is open.
 */
function rollBackLater(connection: PgConnection, isDropped: PromiseLike<boolean>, isStuck: () => boolean): void {
  const closeIfStuck = (): void => {
    if (isStuck()) void connection.end?.();
  };
  const timer = setInterval(closeIfStuck, ROLLBACK_MS);
  const stop = (): void => (clearInterval(timer), void ROLLING_BACK.delete(connection));
  // A successor may end the session meanwhile.
  connection.on?.('error', stop);
  ROLLING_BACK.add(connection);
  void isDropped.then((isLost) => {
    stop();
    // The next statement of the program would join the failed transaction.
    if (isLost) void connection.end?.();
    else connection.off?.('error', stop);
  });
  closeIfStuck();
}

/** Returns a function that tells whether the socket has been silent for `ROLLBACK_MS`. */
function watchTraffic({ connection }: PgConnection): () => boolean {
  const count = (): number => (connection?.stream?.bytesRead ?? 0) + (connection?.stream?.bytesWritten ?? 0);
  let [bytes, since] = [count(), performance.now()];
  return () => {
    if (count() !== bytes) [bytes, since] = [count(), performance.now()];
    // A timer may fire a little early by this clock.
    return performance.now() - since >= 0.9 * ROLLBACK_MS;
  };
}

/** Older versions of `pg` do not tell whether a transaction is open. */
async function askIfOpen(connection: PgConnection): Promise<boolean> {
  const { rows } = await connection.query(OPEN_TRANSACTION);
  return (rows[0] as { readonly is_open?: unknown } | undefined)?.is_open === true;
}

function pgHandle(connection: PgConnection, gateOf: GateOf): never {
  let last: StatementGate | null = null;
  return handleOf(connection, (name, method, args) => {
    if (name !== 'query' && name !== 'release') return method(...args);
    const gate = gateOf();
    if (last?.hasFailed !== true) last = gate ?? last;
    // The callback of a cursor or stream has no async context, and may follow the rollback.
    if (gate === null && !lent.has(connection) && last?.hasFailed !== true) return method(...args);
    // The pool would give the open transaction to another caller.
    return name === 'release' ? undefined : query(gate, method, args);
  });
}

/** Answers as `pg` does: to the callback if the call has one, otherwise with a promise. */
function query(gate: StatementGate | null, send: Call, [first, ...rest]: unknown[]): unknown {
  const config: QueryConfig = typeof first === 'string' ? { text: first } : (first as QueryConfig);
  const { text = '', submit, callback: ownCallback } = config;
  if (submit !== undefined) {
    if (gate === null) throw transactionEnded();
    gate.admitPlain(text);
    // Only the end of the connection closes them all.
    const stream = (): void => undefined;
    gate.streams.add(stream);
    for (const event of ['end', 'finish']) config.once?.(event, () => gate.streams.delete(stream));
    return send(first, ...rest);
  }
  const callback = (typeof rest.at(-1) === 'function' ? rest.pop() : ownCallback) as Call | undefined;
  const result = new Promise((resolve, reject) => {
    if (gate === null) throw transactionEnded();
    const admitted = gate.admit(text);
    const args = admitted === text ? [first, ...rest] : [admitted];
    if (callback === undefined) resolve(send(...args));
    else send(...args, (error: Error | null, rows: unknown) => (error ? reject(error) : resolve(rows)));
  });
  // The caller must see the refusal of a late statement, even as an unhandled rejection.
  if (gate?.hasEnded === false) {
    gate.track(result, (done) => gate.committer.onResult?.(rowsOf(done)));
    result.catch((error: unknown) => (gate.hasTimedOut ||= isQueryTimeout(error)));
  }
  return callback === undefined ? result : void result.then((rows) => callback(null, rows), callback);
}

/** A text with several statements has a list of results. */
function rowsOf(result: unknown): unknown {
  return (result as { readonly rows?: unknown } | null)?.rows ?? result;
}
