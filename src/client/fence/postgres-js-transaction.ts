/**
 * Runs the transaction of `withFence` on the driver `postgres`.
 *
 * The server closes the connection of a paused holder. Version 3 of the driver then rejects
 * `begin`, but the function runs on. Its next statement, and the driver's own commit, would go to
 * the connection that the pool has opened in its place, past the fence. The driver sends that
 * commit when the function settles, so a function that is too late must never settle.
 */
import { builtin } from '../transport/builtin.ts';
import type { Call, Work } from './connection-handle.ts';
import type { PostgresDatabase } from './sql-drivers.ts';
import { isIdleTimeout, refuseOpenTransaction, type FencedWork } from './fenced-work.ts';
import { StatementGate, transactionEnded } from './statement-gate.ts';

/** The `sql` of `postgres`. */
export type Sql = Extract<PostgresDatabase, { unsafe: unknown }> & {
  begin(...args: [work: ScopeWork] | [modes: string, work: ScopeWork]): PromiseLike<unknown>;
};

type ScopeWork = (sql: Scope) => Promise<unknown>;

/** The `sql` of a transaction or savepoint. */
type Scope = Call & { unsafe(text: string, ...more: unknown[]): Promise<unknown[]> };

/** Methods that send a query. Until then it may be a fragment, or wait through a pause. */
const SENDING = ['then', 'catch', 'finally', 'execute', 'forEach'] as const;

/**
 * If its socket is reset, version 3 rejects the statements before it gives up the connection. A
 * statement or rollback that follows at once is never answered, and the pool loses that connection
 * for good. So a reset ends the gate.
 */
class SocketGate extends StatementGate {
  isReset = false;

  /** Learns of a failure before the function does, and without sending the query. */
  watch(query: Promise<unknown>): void {
    void Promise.prototype.then.call(query, undefined, (error: Error) => this.failed(error));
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
  await fenced.claim(sql);
  const modes = await fenced.modes((text) => sql.unsafe(text, []));
  const begin = (run: ScopeWork): PromiseLike<unknown> => (modes === '' ? sql.begin(run) : sql.begin(modes, run));
  const gate = new SocketGate('postgres', {});
  let isCommitOpen = false;
  let hasFailed = false;
  try {
    return await begin(async (scope) => {
      try {
        const handle = scopeHandle(scope, gate);
        const result = await fenced.run(handle, gate, () => awaitAll(work(handle as never)));
        isCommitOpen = true;
        return result;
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

function scopeHandle(scope: Scope, gate: SocketGate): Scope {
  const unsafe = (text: string, ...more: unknown[]): unknown => gated(scope.unsafe(text, ...more), text, scope, gate);
  // The driver would read the file later, and send a text that the gate has not seen.
  const file = (path: string, ...more: unknown[]): unknown =>
    unsafe(builtin('node:fs')!.readFileSync(path, 'utf8'), ...more);
  return new Proxy(scope, {
    apply(_, _this, args: unknown[]): unknown {
      const made = scope(...args);
      return made instanceof Promise ? gated(made, (args[0] as readonly string[]).join('$0'), scope, gate) : made;
    },
    get(_, name): unknown {
      const method = Reflect.get(scope, name) as Call | undefined;
      if (method === undefined) return undefined;
      if (name === 'savepoint' || name === 'begin') return (...args: unknown[]) => inSavepoint(method, args, gate);
      if (name === 'rollback') return () => (gate.admit(), method());
      return name === 'unsafe' ? unsafe : name === 'file' ? file : method;
    },
  });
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

/** Makes a query pass the gate when it is first sent. */
function gated(query: Promise<unknown>, text: string, scope: Scope, gate: SocketGate): unknown {
  const methods = query as unknown as Record<string, Call>;
  let sent: Promise<unknown> | null = null;
  let isCursor = false;
  const send = (): Promise<unknown> => {
    const admitted = gate.admit(text);
    sent = admitted === text ? query : scope.unsafe(admitted);
    gate.watch(sent);
    // The promise of a cursor never settles.
    if (!isCursor) gate.track(sent);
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
  const { cursor } = methods;
  return replace('cursor', (...args) => ((isCursor = true), cursor!.apply(query, args)));
}

/** The driver's queries begin when they are awaited, and a function may return a list of them. */
function awaitAll(result: unknown): unknown {
  return Array.isArray(result) ? Promise.all(result) : result;
}

function forever(): Promise<never> {
  return new Promise(() => undefined);
}
