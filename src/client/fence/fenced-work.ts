/** FencedWork is the part of a call of `withFence` that is the same on each driver. */
import { mayLock, statementsOf, takesLock } from '../../base/sql-statements.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { HandleOwner } from './connection-handle.ts';
import { checkFence, CHECKS, claimInSqlite, CLAIMS, FENCE_SQL, valuesOf, type TokenHolder } from './fence.ts';
import { withDeadline } from './late-answers.ts';
import { claimInPostgres } from './postgres-claim.ts';
import { isInTransaction, type PostgresDatabase, type SqliteDatabase } from './sql-drivers.ts';
import type { StatementGate } from './statement-gate.ts';

/** SQLSTATE with which the server ends a silent transaction. */
const IDLE_TIMEOUT = '25P03';
const FAILED_TRANSACTION = '25P02';
const IDLE_LIMIT =
  'PostgreSQL has rolled back the transaction of withFence(), which was idle for too long (by default 5 s). ' +
  "Call other systems outside of it, or begin with: set local idle_in_transaction_session_timeout = '30s'";
const LOCK_AFTER_SNAPSHOT =
  'load() or save() of entities takes a lock at repeatable read. The snapshot is older than the lock, so "lock, ' +
  'count, insert" could exceed its limit. If nobody else writes these values, pass `soleWriter: true` to ' +
  'entities(). Otherwise remove the lock, or update the row instead of locking it';
/** The check of a fence locks its row. */
const OWN_STATEMENT = /\bfrom kvorum_fence\b/u;
/** SQLSTATE of a commit that has certainly failed: a deferred constraint, trigger or conflict. */
const REFUSED_COMMIT = /^(?:2[23]|40(?!003)|P0)/u;

/** Longest wait for a rollback, which queues behind a cursor, a COPY or a slow statement. */
export const ROLLBACK_MS = 5000;
/** Longest wait of the commit for a cursor or COPY that the function has not awaited. */
const STREAM_MS = 30_000;

interface ReleasedShard {
  distrust?(): void;
  release?(): void;
}

/** Last claim that a holder has begun. */
const lastClaims = new WeakMap<TokenHolder, Promise<unknown>>();
/** Default isolation level, by database. */
const defaultLevels = new WeakMap<object, unknown>();

/** The needs of entities, which `withFence` does not have. */
export interface FenceSettings {
  /** A write fails with SQLSTATE 40001 if its row has changed since the begin. */
  readonly detectsWriters?: boolean;
  /** The check of the fence has no parameters, which saves a round trip on either driver. */
  readonly inlinesCheck?: boolean;
  /** Gets the rows of each statement before the function does. SQLite's `get` gives no list. */
  readonly onResult?: (rows: unknown) => void;
}

export class FencedWork implements HandleOwner {
  readonly holder: object;
  readonly onResult: FenceSettings['onResult'];
  readonly #db: object;
  readonly #holders: readonly TokenHolder[];
  readonly #detectsWriters: boolean;
  readonly #inlinesCheck: boolean;
  /** The transaction has one snapshot only because of `#detectsWriters`. */
  #hasRaisedLevel = false;

  constructor(
    db: object,
    holder: unknown,
    { detectsWriters = false, inlinesCheck = false, onResult }: FenceSettings = {},
  ) {
    this.onResult = onResult;
    this.#inlinesCheck = inlinesCheck;
    this.#db = db;
    this.#detectsWriters = detectsWriters;
    this.#holders = holdersOf(holder);
    this.holder = holder as object;
  }

  get tokens(): string {
    return this.#holders.map(({ token }) => token).join();
  }

  guard(): void {
    for (const holder of this.#holders) holder.guard?.();
  }

  /** Concurrent calls take turns: a second claim would wait for the first call's transaction. */
  async claim(connection: PostgresDatabase): Promise<void> {
    for (const holder of this.#holders) {
      if (this.#hasClaimed(holder)) continue;
      const claim = async (): Promise<void> => {
        if (this.#hasClaimed(holder)) return;
        await claimInPostgres(connection, holder);
        CLAIMS.get(holder)!.set(this.#db, holder.token);
      };
      const claimed = Promise.allSettled([lastClaims.get(holder)]).then(claim);
      lastClaims.set(holder, claimed);
      await claimed;
    }
  }

  /** Resolves with the words after `begin` on PostgreSQL. They never lower the isolation level. */
  async modes(query: (text: string) => PromiseLike<readonly unknown[]>): Promise<string> {
    if (!this.#detectsWriters) return '';
    if (!defaultLevels.has(this.#db)) {
      const [row] = await query('show default_transaction_isolation');
      defaultLevels.set(this.#db, Object.values(row ?? {})[0]);
    }
    const usual = defaultLevels.get(this.#db);
    const level = usual === 'serializable' ? usual : 'repeatable read';
    this.#hasRaisedLevel = level !== usual;
    return `isolation level ${level}`;
  }

  /**
   * Returns the check with its values in its text. Null unless the claim has shown a real server,
   * because a mock may know only the statements with parameters.
   */
  inlineCheck(): string | null {
    const [holder] = this.#holders as [TokenHolder];
    const check = CHECKS.known.get(holder) ?? FENCE_SQL.postgres.check;
    if (!this.#inlinesCheck || this.#holders.length > 1 || check === FENCE_SQL.postgres.check) return null;
    const values = valuesOf(holder).map((value) =>
      typeof value === 'string' ? `E'${value.replaceAll(/['\\]/gu, '$&$&')}'` : String(value),
    );
    return check.replaceAll(/\$(\d)/gu, (_, position: string) => values[Number(position) - 1]!);
  }

  /** Objects to a lock, which protects later reads only at the default isolation level. */
  objectionTo(text: string): string | null {
    if (!this.#hasRaisedLevel || !mayLock(text)) return null;
    const isLocking = statementsOf(text, 'postgres').some((each) => takesLock(each) && !OWN_STATEMENT.test(each.words));
    return isLocking ? LOCK_AFTER_SNAPSHOT : null;
  }

  claimInSqlite(db: SqliteDatabase): void {
    for (const holder of this.#holders) if (!this.#hasClaimed(holder)) claimInSqlite(db, holder);
  }

  checkInSqlite(db: SqliteDatabase): void {
    try {
      for (const holder of this.#holders) checkFence(db, holder);
    } catch (error) {
      this.#checkFailed(error);
    }
  }

  /** Checks the fences, unless `isChecked`, and calls `work`. Resolves if a commit may follow. */
  async run(
    connection: PostgresDatabase,
    gate: StatementGate,
    work: () => unknown,
    isChecked = false,
  ): Promise<unknown> {
    try {
      for (const holder of isChecked ? [] : this.#holders) {
        await checkFence(connection, holder).catch((error: unknown) => this.#checkFailed(error));
      }
      const result = await work();
      if (gate.streams.size > 0 && !gate.isConcluded) await streamsEnded(connection);
      await gate.settle();
      if (!gate.hasCommitted) this.guard();
      return result;
    } finally {
      gate.end();
    }
  }

  /** The commit has failed with `error`, and may have taken effect. */
  commitFailed(error: unknown): void {
    if (!REFUSED_COMMIT.test(codeOf(error))) this.#releaseShards();
  }

  /**
   * The connection has broken before the commit, by `cause`. Throws if there is a better
   * explanation than the driver's: the server also closes the connection of a paused holder.
   */
  explainBreak(cause: unknown): void {
    this.guard();
    if (isIdleTimeout(cause)) throw new KvorumError('ERR_TIMEOUT', IDLE_LIMIT, { cause });
    // Version 3 of `postgres` drops the server's reason.
    if (codeOf(cause) === 'CONNECTION_CLOSED') (cause as Error).message += `. A possible cause: ${IDLE_LIMIT}`;
  }

  #checkFailed(error: unknown): never {
    const { claimed, token } = KvorumError.is(error, 'ERR_SHARD_LOST') ? error.details : {};
    // A failover of the database has lost the claim, and perhaps writes.
    if (claimed === null || Number(claimed) < Number(token)) this.#releaseShards();
    throw error;
  }

  /** The owner's memory may differ from the database. The next grant claims and loads anew. */
  #releaseShards(): void {
    for (const holder of this.#holders as readonly (TokenHolder & ReleasedShard)[]) {
      if (holder.space === undefined) continue;
      holder.distrust?.();
      holder.release?.();
    }
  }

  /**
   * A holder claims once in each database. If a failover loses the claim, an earlier holder may
   * write again. A second claim would hide that, so the check fails instead.
   */
  #hasClaimed(holder: TokenHolder): boolean {
    const token = CLAIMS.get(holder)?.get(this.#db);
    return token !== undefined && token === holder.token;
  }
}

/** A connection answers a statement only after all its cursors and streams have ended. */
async function streamsEnded(connection: PostgresDatabase): Promise<void> {
  const answer = 'unsafe' in connection ? connection.unsafe('select 1', []) : connection.query('select 1', []);
  // After a failed statement, the commit gives the better error.
  const answered = Promise.resolve<unknown>(answer).catch(
    (error: Error) => codeOf(error) === FAILED_TRANSACTION || Promise.reject(error),
  );
  await withDeadline(answered, STREAM_MS, () => {
    const message = `a cursor or stream is still open ${STREAM_MS / 1000} s after the function of withFence() has returned`;
    throw new KvorumError('ERR_TIMEOUT', `${message}: read it to its end, or close it`, { outcome: 'none' });
  });
}

export function isIdleTimeout(error: unknown): boolean {
  return codeOf(error) === IDLE_TIMEOUT || codeOf((error as Error | null)?.cause) === IDLE_TIMEOUT;
}

export function refuseOpenTransaction(db: object, isOpen = isInTransaction(db)): void {
  if (isOpen === true) throw invalidOption('db', 'has an open transaction: call checkFence() in it instead');
}

function codeOf(error: unknown): string {
  return String((error as { readonly code?: string } | null)?.code);
}

function holdersOf(holder: unknown): readonly TokenHolder[] {
  const holders = (holder as { readonly locks?: unknown } | null)?.locks ?? [holder];
  const isHolder = (each: { readonly name?: unknown; readonly space?: unknown } | null): boolean =>
    typeof (each?.space ?? each?.name) === 'string';
  if (Array.isArray(holders) && holders.length > 0 && holders.every(isHolder)) return holders as TokenHolder[];
  throw invalidOption('holder', 'must be a lock, a set of locks, a term or a shard, not only its token');
}
