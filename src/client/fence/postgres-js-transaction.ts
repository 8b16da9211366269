/**
 * Runs the transaction of `withFence` on the driver `postgres`.
 *
 * The server closes the connection of a paused holder. Version 3 of the driver then rejects
 * `begin`, but the function runs on. Its next statement, and the driver's own commit, would go to
 * the connection that the pool has opened in its place, past the fence. The driver sends that
 * commit when the function settles, so a function that is too late must never settle.
 */
import type { Duplex } from 'node:stream';

import { builtin } from '../transport/builtin.ts';
import type { Call, Work } from './connection-handle.ts';
import { hasSqlState, READ_ONLY, type PostgresDatabase } from './sql-drivers.ts';
import { isIdleTimeout, refuseOpenTransaction, ROLLBACK_MS, type FencedWork } from './fenced-work.ts';
import { withDeadline } from './late-answers.ts';
import { StatementGate, transactionEnded } from './statement-gate.ts';

/** The `sql` of `postgres`. */
export type Sql = Extract<PostgresDatabase, { unsafe: unknown }> & {
  begin(...args: [work: ScopeWork] | [modes: string, work: ScopeWork]): PromiseLike<unknown>;
  readonly options?: { readonly max?: number };
};

type ScopeWork = (sql: Scope) => Promise<unknown>;

/** The `sql` of a transaction or savepoint. */
type Scope = Call & { unsafe(text: string, ...more: unknown[]): Promise<unknown[]> };

/** Methods that send a query. Until then it may be a fragment, or wait through a pause. */
const SENDING = ['then', 'catch', 'finally', 'execute', 'forEach'] as const;

/** Texts of the queries, for a batch of them. */
const TEXTS = new WeakMap<object, string>();

/**
 * If its socket is reset, version 3 rejects the statements before it gives up the connection. A
 * statement or rollback that follows at once is never answered, and the pool loses that connection
 * for good. So a reset ends the gate.
 */
class SocketGate extends StatementGate {
  readonly pool: Sql;
  isReset = false;

  constructor(pool: Sql, fenced: FencedWork) {
    super('postgres', {}, fenced);
    this.pool = pool;
  }

  /** Learns of a failure before the function does, and without sending the query. */
  watch(query: Promise<unknown>): void {
    void Promise.prototype.then.call(
      query,
      (rows) => this.committer.onResult?.(rows),
      (error: Error) => this.failed(error),
    );
  }

  /** A statement on this connection has failed. */
  failed(error: (Error & { readonly syscall?: string }) | null): void {
    if (error?.syscall !== 'read' && error?.syscall !== 'write') return;
    this.isReset = true;
    this.end();
  }
}

export async function inPostgresJs(sql: Sql, fenced: FencedWork, work: Work): Promise<unknown> {
  refuseOpenTransaction(sql);
  try {
    await fenced.claim(sql);
    const { promise: thrown, reject: onThrow } = Promise.withResolvers<never>();
    const ended = inTransaction(sql, fenced, work, onThrow);
    // Behind a slow statement, the driver rolls back later.
    const late = thrown.catch((error: Error) => withDeadline(ended, ROLLBACK_MS, () => Promise.reject(error)));
    return await Promise.race([ended, late]);
  } catch (error) {
    if (hasSqlState(error, READ_ONLY)) await withDeadline(leaveReplica(sql), ROLLBACK_MS, () => undefined);
    throw error;
  }
}

/**
 * The driver can neither close nor choose a single connection. So each free connection gets a
 * statement, which ends its session if that is read-only, and then fails.
 */
function leaveReplica(sql: Sql): Promise<unknown> {
  const text = "select pg_terminate_backend(pg_backend_pid()) where current_setting('transaction_read_only')::bool";
  return Promise.allSettled(Array.from({ length: sql.options?.max ?? 1 }, () => sql.unsafe(text, [])));
}

/** `onThrow` is called before the rollback. */
async function inTransaction(
  sql: Sql,
  fenced: FencedWork,
  work: Work,
  onThrow: (error: unknown) => void,
): Promise<unknown> {
  const modes = await fenced.modes((text) => sql.unsafe(text, []));
  const begin = (run: ScopeWork): PromiseLike<unknown> => (modes === '' ? sql.begin(run) : sql.begin(modes, run));
  const gate = new SocketGate(sql, fenced);
  let isCommitOpen = false;
  let hasFailed = false;
  try {
    return await begin(async (scope) => {
      try {
        const handle = scopeHandle(scope, gate);
        const check = fenced.inlineCheck();
        const isChecked = check !== null && (await handle.unsafe(check)).length === 1;
        const result = await fenced.run(handle, gate, () => awaitAll(work(handle as never)), isChecked);
        isCommitOpen = true;
        return result;
      } catch (error) {
        onThrow(error);
        // The driver cannot destroy a single connection, and its rollback would wait for these.
        if (!hasFailed && !gate.isReset) for (const close of gate.streams) await close();
        throw error;
      } finally {
        if (hasFailed || gate.isReset) await forever();
      }
    });
  } catch (error) {
    const isBroken = !gate.hasEnded || gate.isReset || isIdleTimeout(error);
    hasFailed = true;
    gate.end();
    if (isBroken) fenced.explainBreak(error);
    else if (isCommitOpen) fenced.commitFailed(error);
    throw error;
  }
}

/** Returns a stand-in for the `sql` of a transaction, which ORMs also take for the pool. */
function scopeHandle(scope: Scope, gate: SocketGate): Scope {
  const sql: Call = (...args) => {
    const made = scope(...args);
    return made instanceof Promise ? gated(made, (args[0] as readonly string[]).join('$0'), scope, gate) : made;
  };
  const unsafe = (text: string, ...more: unknown[]): unknown => gated(scope.unsafe(text, ...more), text, scope, gate);
  const { savepoint, begin, rollback, batch, notify } = scope as unknown as Readonly<Partial<Record<string, Call>>>;
  const { options, parameters, CLOSE, END, PostgresError } = gate.pool as unknown as Readonly<Record<string, unknown>>;
  const gatedMethods = {
    unsafe,
    // The driver would read the file later, and send a text that the gate has not seen.
    file: (path: string, ...more: unknown[]) => unsafe(builtin('node:fs')!.readFileSync(path, 'utf8'), ...more),
    savepoint: (...args: unknown[]) => inSavepoint(savepoint!, args, gate),
    begin: (...args: unknown[]) => inSavepoint(begin ?? savepoint!, begin ? args : [withModes(args)], gate),
    ...(rollback && { rollback: () => (gate.admit(), rollback()) }),
    ...(notify && { notify: async (...args: unknown[]) => (gate.admit(), await notify(...args)) }),
    ...(batch && {
      batch(queries: readonly object[]) {
        const made = batch(queries) as Promise<unknown>;
        return gated(made, queries.map((query) => TEXTS.get(query)).join('\n;'), null, gate);
      },
    }),
  };
  return Object.assign(sql, { options, parameters, CLOSE, END, PostgresError }, scope, gatedMethods) as Scope;
}

/** Version 3 has no `begin` inside a transaction. Returns the function for its savepoint. */
function withModes([first, second]: unknown[]): Call {
  const [modes, work] = (second === undefined ? ['', first] : [first, second]) as [string, Call];
  return async (scope) => {
    // The server refuses an isolation level that the fenced transaction lacks.
    if (modes.trim() !== '') await (scope as Scope).unsafe(`set transaction ${modes.replaceAll(/[^a-z ]/giu, '')}`);
    return await awaitAll(work(scope));
  };
}

function inSavepoint(savepoint: Call, args: unknown[], gate: SocketGate): Promise<unknown> {
  const work = (typeof args.at(-1) === 'function' ? args.pop() : null) as Call | null;
  const result = new Promise((resolve, reject) => {
    gate.admit();
    let thrown: unknown;
    const call = async (scope: Scope): Promise<unknown> => {
      const handle = scopeHandle(scope, gate);
      try {
        // Without a function, the arguments are a template.
        return await awaitAll(work === null ? handle(...args) : work(handle));
      } catch (error) {
        thrown = error;
        throw error;
      } finally {
        if (gate.hasEnded) {
          reject(transactionEnded());
          await forever();
        }
      }
    };
    (savepoint(...(work === null ? [] : args), call) as Promise<unknown>).then(resolve, (error: Error) => {
      // The driver sends statements of its own. The function's error may be of another socket.
      if (error !== thrown) gate.failed(error);
      reject(error);
    });
  });
  if (!gate.hasEnded) gate.track(result);
  // The failure of a savepoint does not fail the transaction, so it must not count as handled.
  return result.then();
}

/** Makes a query pass the gate when it is first sent. Without `scope`, its text cannot change. */
function gated(query: Promise<unknown>, text: string, scope: Scope | null, gate: SocketGate): unknown {
  const methods = query as unknown as Record<string, Call>;
  let sent: Promise<unknown> | null = null;
  let isIterated = false;
  let isCopy = false;
  TEXTS.set(query, text);
  // Here, because a fragment is never sent alone.
  gate.inspect(text);
  const send = (): Promise<unknown> => {
    const admitted = scope === null || isIterated ? (gate.admitPlain(text), text) : gate.admit(text);
    sent = admitted === text ? query : scope!.unsafe(admitted);
    gate.watch(sent);
    // The promise of an iterated cursor never settles.
    if (!isIterated) gate.track(sent);
    if (isCopy) watchCopy(sent, gate);
    return sent;
  };
  const replace = (name: string, value: Call): unknown => Object.defineProperty(query, name, { value });
  for (const name of SENDING) {
    const method = methods[name]!;
    replace(name, (...args) => {
      try {
        sent ??= send();
      } catch (error) {
        if (!(name in Promise.prototype && error instanceof Error)) throw error;
        sent = Promise.reject(error);
      }
      return sent === query ? method.apply(query, args) : (sent as unknown as typeof methods)[name]!(...args);
    });
  }
  for (const name of ['readable', 'writable']) {
    const method = methods[name]!;
    replace(name, () => ((isCopy = true), method.call(query)));
  }
  const { cursor } = methods;
  return replace('cursor', (...args) => {
    const made = cursor!.apply(query, args);
    if (made === query) return made;
    isIterated = true;
    return { [Symbol.asyncIterator]: () => gatedRows((made as AsyncIterable<unknown>)[Symbol.asyncIterator](), gate) };
  });
}

/** Version 3 refuses even its own rollback during a COPY, and then never frees the connection. */
function watchCopy(query: Promise<unknown>, gate: SocketGate): void {
  const opened = Promise.prototype.then.call(query, undefined, () => null) as Promise<Partial<Duplex> | null>;
  const ended = opened.then((stream) => new Promise((resolve) => stream?.once?.('close', resolve) ?? resolve(null)));
  const close = async (): Promise<void> => {
    const stream = (await opened) as Duplex | null;
    // The connection goes on only when all rows are read, or when the writer has given up.
    if (stream?.readable === true) stream.unpipe().resume();
    else if (stream?.writable === true) stream.on('error', () => undefined).destroy(transactionEnded());
    await ended;
  };
  gate.streams.add(close);
  void ended.then(() => gate.streams.delete(close));
}

function gatedRows(rows: AsyncIterator<unknown>, gate: SocketGate): AsyncIterator<unknown> {
  const close = (): Promise<IteratorResult<unknown>> => (gate.streams.delete(close), rows.return!());
  return {
    return: close,
    async next() {
      // A late branch must not take the closed cursor for the end of its rows.
      if (gate.hasEnded) throw transactionEnded();
      gate.streams.add(close);
      const step = await rows.next();
      if (step.done === true) gate.streams.delete(close);
      // Version 3 closes a cursor only between two steps.
      else if (gate.hasEnded && !gate.isReset) void close();
      return step;
    },
  };
}

/** The driver's queries begin when they are awaited, and a function may return a list of them. */
function awaitAll(result: unknown): unknown {
  return Array.isArray(result) ? Promise.all(result) : result;
}

function forever(): Promise<never> {
  return new Promise(() => undefined);
}
