/**
 * Claims a fence on PostgreSQL, and ends the sessions of earlier holders that block it (ADR 0082).
 *
 * The server's idle timeout does not run in the middle of a statement, a cursor or a COPY. A holder
 * that is paused there would keep its row of `kvorum_fence` locked for ever. PostgreSQL does not
 * tell who shares the lock of a row, so each claim and check marks its transaction with two shared
 * advisory locks. With `fence` as the hash of the row's key, they are `~fence` and `fence # token`.
 *
 * A role may lack the right to take advisory locks, and a mock may know only the statements of
 * `FENCE_SQL`. Both get those plain statements, whose claim waits without a limit.
 */
import { KvorumError } from '../../errors.ts';
import { claimInTransaction, FENCE_SQL, inPostgres, nameOf, newestInPostgres, noteClaim } from './fence.ts';
import { CHECKS, refusal, rowInPostgres, valuesOf, type TokenHolder } from './fence.ts';
import { isInTransaction, type PostgresDatabase } from './sql-drivers.ts';

/** Sends a statement with the parameters space, shard and token, and resolves with its row. */
type Ask = (text: string) => Promise<unknown>;

/** SQLSTATEs of PostgreSQL. */
const SERIALIZATION_FAILURE = '40001';
const INSUFFICIENT_PRIVILEGE = '42501';
const LOCK_TIMEOUT = '55P03';
const CANCELED = '57014';

/** The `lock_timeout` of a claim: twice the idle timeout of the check. */
const CLAIM_WAIT_MS = 10_000;
/** Limits the repetitions of a claim. Each conflict means that another claim was committed. */
const CLAIM_ATTEMPTS = 10;
/** Waits of one claim. The transactions of earlier releases have no marks, but may be only slow. */
const MAX_WAITS = 3;

/** These locks exclude nobody. They show whose session this is. */
const MARKS = `pg_try_advisory_xact_lock_shared(~hashtextextended('kvorum ' || space, shard)) as fence,
    pg_try_advisory_xact_lock_shared(hashtextextended('kvorum ' || space, shard) # token) as holder`;

export const MARKED_CHECK = FENCE_SQL.postgres.check.replace('\n  from', `,\n    ${MARKS}\n  from`);
export const MARKED_CLAIM = `insert into kvorum_fence (space, shard, token)
  select space, shard, token from (values ($1::text, $2::int, $3::bigint)) as claim (space, shard, token),
    set_config('lock_timeout', '${CLAIM_WAIT_MS}', true),
    ${MARKS}
  on conflict (space, shard) do update set token = excluded.token where kvorum_fence.token <= excluded.token
  returning token`;

/** Locks of other sessions in this database. A table in another schema has other holders. */
const LOCKS = `with locks as (
    select pid, locktype, relation, objsubid, granted, classid::bigint << 32 | objid::bigint as key from pg_locks
    where database = (select oid from pg_database where datname = current_database()) and pid <> pg_backend_pid()
  ), users as (
    select pid from locks join pg_class on pg_class.oid = relation
    where granted and reltype = pg_typeof((select fence from kvorum_fence fence limit 1))
  ), claim as (select hashtextextended('kvorum ' || $1::text, $2::int) as fence, $3::bigint as token),
  marks as (select pid, key from locks where locktype = 'advisory' and objsubid = 1),
  earlier as (
    select pid from marks, claim where key = ~fence
    intersect select pid from marks, claim where (key # fence) between 0 and token - 1
    intersect select pid from users
  )`;
const PIDS = "string_agg(distinct pid::text, ', ') as pids";
/** The server hides the age of another role's transaction. */
const OLD = `where pid not in (
  select pid from pg_stat_activity where xact_start > now() - interval '${CLAIM_WAIT_MS} ms')`;

export function claimInPostgres(db: object, holder: TokenHolder): Promise<void> {
  return inPostgres(db, (connection) => claim(connection, holder));
}

async function claim(db: PostgresDatabase, holder: TokenHolder): Promise<void> {
  const values = valuesOf(holder);
  if (isInTransaction(db) === true) throw claimInTransaction();
  const ask: Ask = (text) => rowInPostgres(db, text, values);
  let isMarked = true;
  const note = (): void => {
    CHECKS.last = isMarked ? MARKED_CHECK : FENCE_SQL.postgres.check;
    CHECKS.byHolder.set(holder, CHECKS.last);
    noteClaim(db, holder);
  };
  for (let attempt = 1, waits = 0; ; attempt++) {
    try {
      if ((await ask(isMarked ? MARKED_CLAIM : FENCE_SQL.postgres.claim)) !== undefined) return note();
    } catch (error) {
      if (isMarked && hasSqlState(error, INSUFFICIENT_PRIVILEGE)) {
        isMarked = false;
        continue;
      }
      // Another claim was committed meanwhile, and the isolation level is not `read committed`.
      if (hasSqlState(error, SERIALIZATION_FAILURE) && attempt < CLAIM_ATTEMPTS) continue;
      const hasWaited = hasSqlState(error, LOCK_TIMEOUT);
      if (!hasWaited && !hasSqlState(error, CANCELED)) throw error;
      // The claim also waits for the transactions of its own holder, and for those of a newer one.
      const newest = await newestInPostgres(db, holder);
      if (tokenOf(newest) === holder.token) return note();
      if (tokenOf(newest) > holder.token) throw refusal(holder, newest);
      const hasEnded = await endEarlierHolders(ask, nameOf(holder), hasWaited);
      if (!hasWaited && !hasEnded) throw error;
      if (++waits < MAX_WAITS + Number(hasEnded)) continue;
      const pids = (await pidsOf(ask, `${PIDS} from users ${OLD}`)) ?? 'unknown';
      throw blocked(nameOf(holder), `end the long transactions that use kvorum_fence (pid ${pids})`, error);
    }
    const newest = await newestInPostgres(db, holder);
    if (!isMarked || tokenOf(newest) > holder.token) throw refusal(holder, newest);
    // A database refuses a claim only for a newer token, so this is a mock.
    isMarked = false;
  }
}

/** NaN without a row. */
function tokenOf(row: unknown): number {
  return Number((row as { readonly token: unknown } | undefined)?.token);
}

/**
 * Resolves with whether it has ended a session. `hasWaited`: the claim has waited for the whole
 * limit. Otherwise a `statement_timeout` has cut it short, and only old transactions are ended.
 */
async function endEarlierHolders(ask: Ask, what: string, hasWaited: boolean): Promise<boolean> {
  const sessions = `from earlier ${hasWaited ? '' : OLD}`;
  try {
    return (await pidsOf(ask, `${PIDS}, count(pg_terminate_backend(pid)) ${sessions}`)) !== null;
  } catch (cause) {
    if (!hasSqlState(cause, INSUFFICIENT_PRIVILEGE)) throw cause;
    const pids = await pidsOf(ask, `${PIDS} ${sessions}`);
    // They have ended meanwhile.
    if (pids === null) return true;
    const remedy = 'End them with pg_terminate_backend(), and use one role for all holders or grant pg_signal_backend';
    throw blocked(what, `this role may not end the sessions of earlier holders (pid ${pids}). ${remedy}`, cause);
  }
}

async function pidsOf(ask: Ask, selection: string): Promise<string | null> {
  return ((await ask(`${LOCKS} select ${selection}`)) as { readonly pids: string | null }).pids;
}

function blocked(what: string, reason: string, cause: unknown): KvorumError {
  return new KvorumError('ERR_TIMEOUT', `the claim of ${what} is blocked: ${reason}`, { outcome: 'none', cause });
}

/** Whether PostgreSQL has answered with this SQLSTATE, even if an ORM has wrapped its error. */
function hasSqlState(error: unknown, state: string, depth = 4): boolean {
  if (depth === 0 || typeof error !== 'object' || error === null) return false;
  const { code, originalCode, cause, original, meta, driverAdapterError } = error as Readonly<Record<string, unknown>>;
  const inner = [cause, original, meta, driverAdapterError];
  return (originalCode ?? code) === state || inner.some((each) => hasSqlState(each, state, depth - 1));
}
