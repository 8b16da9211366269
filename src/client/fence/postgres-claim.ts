/**
 * Claims a fence on PostgreSQL, and ends the sessions of earlier holders that block it (ADR 0082).
 *
 * The server's idle timeout does not run in the middle of a statement, a cursor or a COPY. A holder
 * that is paused there would keep its row of `kvorum_fence` locked for ever. PostgreSQL does not
 * tell who shares the lock of a row, so each claim and check marks its transaction with two shared
 * advisory locks. With `fence` as the hash of the row's key, they are `~fence` and `fence # token`.
 *
 * A new `for share` passes an update that waits for the row, and `lock_timeout` begins again for
 * each transaction that shares the row. A busy holder would therefore starve the claim. So checks
 * share a third advisory lock, the gate, and the claim takes it exclusively before the row. That is
 * a single wait with one deadline, and new checks queue behind it.
 *
 * A role may lack the right to wait for advisory locks, and then only sets the marks. A role
 * without any advisory locks, and a mock that knows only `FENCE_SQL`, get those plain statements,
 * whose claim waits without a limit.
 */
import { REAL_ENVIRONMENT, sleep } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import {
  CHECKS,
  claimInTransaction,
  connectionOf,
  FENCE_SQL,
  GATED_CHECK,
  gateOf,
  MARKED_CHECK,
  marksOf,
  nameOf,
  newestInPostgres,
  noteClaim,
  refusal,
  rowInPostgres,
  valuesOf,
  type TokenHolder,
} from './fence.ts';
import { rollbackEnded, withDeadline } from './late-answers.ts';
import { hasSqlState, isInTransaction, isQueryTimeout, isUnknownSql, type PostgresDatabase } from './sql-drivers.ts';

/** Sends a statement with the parameters space, shard and token, and resolves with its row. */
type Ask = (text: string) => Promise<unknown>;

/** SQLSTATEs of PostgreSQL. */
const SERIALIZATION_FAILURE = '40001';
const DEADLOCK = '40P01';
const INSUFFICIENT_PRIVILEGE = '42501';
const LOCK_TIMEOUT = '55P03';
const CANCELED = '57014';

/** The `lock_timeout` of a claim: twice the idle timeout of the check. */
const CLAIM_WAIT_MS = 10_000;
/** The `lock_timeout` of a claim that has itself just ended the earlier holders. */
const BRIEF_WAIT_MS = 100;
/** Limits the repetitions of a claim after conflicts, and its brief attempts. */
const CLAIM_ATTEMPTS = 10;
/** Waits for a session that the claim cannot end, and that shows no sign of work. */
const MAX_WAITS = 3;
/** Pause between two looks at a claim whose result the driver has dropped. */
const POLL_MS = 100;
/** Time for the server to give up such a claim after its `lock_timeout`, and to answer again. */
const GRACE_MS = 2000;

const CLAIM = '(values ($1::text, $2::int, $3::bigint)) as claim (space, shard, token)';

/** Returns a claim that sets its timeout and its marks, and then makes `calls` in order. */
function claimWith(join: string, calls: string, waitMs = CLAIM_WAIT_MS): string {
  return `insert into kvorum_fence (space, shard, token)
  select claim.* from ${CLAIM}${join}
  where 0 <= num_nulls(set_config('lock_timeout', '${waitMs}', true),
    ${marksOf('claim.token')}${calls})
  on conflict (space, shard) do update set token = excluded.token where kvorum_fence.token <= excluded.token
  returning token`;
}

/**
 * Returns the calls that close the gate. If the condition `isClaimed` holds, they only share it, so
 * that the current holder goes on. The wait for the row, which a transaction may have locked
 * without the gate, gets the rest of the time.
 */
function gateCalls(isClaimed: string, row: string, waitMs = CLAIM_WAIT_MS): string {
  return `,
    case when ${isClaimed}
      then pg_advisory_xact_lock_shared(${gateOf(row)})
      else pg_advisory_xact_lock(${gateOf(row)}) end,
    set_config('lock_timeout', greatest(1,
      ${waitMs} - 1000 * date_part('epoch', clock_timestamp() - statement_timestamp()))::int::text, true)`;
}

export const GATED_CLAIM = claimWith(
  '\n    left join kvorum_fence stored using (space, shard)',
  gateCalls('stored.token >= claim.token', 'stored'),
);

/** Returns a gated claim that does not read the stored token. */
function claimAfterRead(isClaimed: string, waitMs?: number): string {
  return claimWith('', gateCalls(isClaimed, '(select stored from kvorum_fence stored limit 0)', waitMs), waitMs);
}

/**
 * The claims with their checks, from the most to the least demanding. The first claim does nothing
 * at `serializable`, where its read would conflict with the claims of all other fences.
 */
const STATEMENTS = [
  {
    claim: GATED_CLAIM.replace('where ', "where current_setting('transaction_isolation') <> 'serializable' and "),
    check: GATED_CHECK,
  },
  { claim: claimWith('', ''), check: MARKED_CHECK },
  FENCE_SQL.postgres,
];

/**
 * Locks of other sessions in this database, for a subquery of `CLAIM`. A table in another schema
 * has other holders.
 */
const LOCKS = `with locks as (
    select pid, locktype, relation, mode, objsubid, granted, classid::bigint << 32 | objid::bigint as key
    from pg_locks where database = (select oid from pg_database where datname = current_database()) and pid <> pg_backend_pid()
  ), users as (
    select pid, mode from locks join pg_class on pg_class.oid = relation
    where granted and reltype = pg_typeof((select fence from kvorum_fence fence limit 1))
  ), claim as (select hashtextextended('kvorum ' || space, shard) as fence, token),
  marks as (select pid, key, mode from locks where locktype = 'advisory' and objsubid = 1),
  earlier as (
    select pid from marks, claim where key = ~fence
    intersect select pid from marks, claim where (key # fence) between 0 and token - 1
    intersect select pid from users
  )`;
const PIDS = "string_agg(distinct pid::text, ', ')";
const WAIT_BEGAN = `now() - interval '${CLAIM_WAIT_MS} ms'`;
/** The server hides the age of another login's transaction. */
const OLD = `where pid not in (select pid from pg_stat_activity where xact_start > ${WAIT_BEGAN})`;
/**
 * Long transactions that may have checked this fence, and are not stuck on their client or a lock.
 * A session with the marks of another fence does not block the claim.
 */
const WORKING = `select ${PIDS} from users join pg_stat_activity using (pid)
  where mode = 'RowShareLock' and xact_start <= ${WAIT_BEGAN}
    and pid not in (select pid from marks where marks.mode = 'ShareLock' except select pid from marks, claim where key = ~fence)
    and (coalesce(wait_event_type, '') not in ('Client', 'Lock') or state_change > ${WAIT_BEGAN})`;

export async function claimInPostgres(given: object, holder: TokenHolder): Promise<void> {
  const db = connectionOf(given);
  const values = valuesOf(holder);
  if (isInTransaction(db) === true) await rollbackEnded(db);
  if (isInTransaction(db) === true) throw claimInTransaction();
  const ask: Ask = (text) => rowInPostgres(db, text, values);
  let level = 0;
  /** Replaces the usual claim in the next attempt. */
  let next: { readonly claim: string; readonly isBrief?: true } | undefined;
  const note = (): void => {
    CHECKS.last = STATEMENTS[level]!.check;
    CHECKS.known.set(holder, CHECKS.last);
    noteClaim(db, holder);
  };
  for (let conflicts = 0, briefs = 0, waits = 0; ;) {
    const isMarked = level < STATEMENTS.length - 1;
    const isUsual = next === undefined;
    const { claim = STATEMENTS[level]!.claim, isBrief = false } = next ?? {};
    const waitEndsAt = performance.now() + (isBrief ? BRIEF_WAIT_MS : CLAIM_WAIT_MS);
    next = undefined;
    try {
      if ((await ask(claim)) !== undefined) return note();
    } catch (error) {
      const isDenied = hasSqlState(error, INSUFFICIENT_PRIVILEGE);
      // A session that the claim may not end has begun meanwhile.
      if (isBrief && isDenied) continue;
      if (isMarked && (isDenied || isUnknownSql(error))) {
        level++;
        continue;
      }
      // Another claim was committed meanwhile, and the isolation level is not `read committed`. Or
      // a transaction that has the row without the gate waits for a check, and so for this claim.
      const isConflict = hasSqlState(error, SERIALIZATION_FAILURE) || hasSqlState(error, DEADLOCK);
      if (isConflict && ++conflicts < CLAIM_ATTEMPTS) continue;
      const isStillWaiting = isMarked && isQueryTimeout(error);
      const hasWaited = isStillWaiting || hasSqlState(error, LOCK_TIMEOUT);
      if (!hasWaited && !hasSqlState(error, CANCELED)) throw error;
      // The claim also waits for the transactions of its own holder, and for those of a newer one.
      const newest = await (isStillWaiting ? followClaim(db, holder, waitEndsAt, error) : newestInPostgres(db, holder));
      if (tokenOf(newest) === holder.token) return note();
      if (tokenOf(newest) > holder.token) throw refusal(holder, newest);
      const { ending, denial } = await endEarlierHolders(ask, nameOf(holder), hasWaited);
      const hasEnded = ending !== undefined;
      if (!hasWaited && !hasEnded) throw denial ?? error;
      // The gate is open between two statements, and a busy holder comes back at once. So the next
      // attempt ends the sessions again just before it closes the gate, and grants no new deadline.
      if (hasWaited && hasEnded && level === 0 && ++briefs <= CLAIM_ATTEMPTS) {
        next = { claim: claimAfterRead(`(${LOCKS} select count((${ending}))) < 0`, BRIEF_WAIT_MS), isBrief: true };
      }
      if (isBrief || ++waits < MAX_WAITS + Number(hasEnded)) continue;
      if (hasWaited && (await pidsOf(ask, asLogin(WORKING))) !== null) {
        holder.guard?.();
        // If the next wait ends a session, the claim must have an attempt left.
        waits = MAX_WAITS - 1;
        continue;
      }
      if (denial !== undefined) throw denial;
      const pids = (await pidsOf(ask, asLogin(`select ${PIDS} from users ${OLD}`))) ?? 'unknown';
      throw blocked(nameOf(holder), `end the long transactions that use kvorum_fence (pid ${pids})`, error);
    }
    const newest = await newestInPostgres(db, holder);
    if (!isMarked || tokenOf(newest) > holder.token) throw refusal(holder, newest);
    // The first claim has done nothing at `serializable`. Otherwise a database refuses a claim only
    // for a newer token, so this is a mock.
    if (level === 0 && isUsual) next = { claim: claimAfterRead(String(tokenOf(newest) === holder.token)) };
    else level = STATEMENTS.length - 1;
  }
}

/** NaN without a row. */
function tokenOf(row: unknown): number {
  return Number((row as { readonly token: unknown } | undefined)?.token);
}

/**
 * After the `query_timeout` of `pg`, the server still executes the claim, and a single connection
 * answers nothing else meanwhile. Resolves with the newest row when the claim is decided or its
 * wait is over. Rejects with `timeout` if the server is silent for longer.
 */
async function followClaim(
  db: PostgresDatabase,
  holder: TokenHolder,
  waitEndsAt: number,
  timeout: unknown,
): Promise<unknown> {
  for (;;) {
    const leftMs = waitEndsAt - performance.now();
    try {
      const limitMs = Math.max(leftMs, 0) + GRACE_MS;
      const newest = await withDeadline(newestInPostgres(db, holder), limitMs, () => Promise.reject(timeout as Error));
      if (tokenOf(newest) >= holder.token || performance.now() >= waitEndsAt) return newest;
    } catch (error) {
      if (!isQueryTimeout(error) || performance.now() >= waitEndsAt + GRACE_MS) throw error;
    }
    await sleep(REAL_ENVIRONMENT, POLL_MS);
  }
}

/**
 * `hasWaited`: the claim has waited for the whole limit. Otherwise a `statement_timeout` has cut it
 * short, and only old transactions are ended. `ending` is the query that has ended sessions, and
 * `denial` names the sessions that the claim may not end.
 */
async function endEarlierHolders(
  ask: Ask,
  what: string,
  hasWaited: boolean,
): Promise<{ readonly ending?: string; readonly denial?: KvorumError }> {
  const sessions = `from earlier ${hasWaited ? '' : OLD}`;
  const ending = `select pids from (select ${PIDS} as pids, count(pg_terminate_backend(pid)) ${sessions}) as ended`;
  let cause: unknown;
  for (const query of [ending, asLogin(ending)]) {
    try {
      return (await pidsOf(ask, query)) === null ? {} : { ending: query };
    } catch (error) {
      if (!hasSqlState(error, INSUFFICIENT_PRIVILEGE)) throw error;
      cause = error;
    }
  }
  const pids = await pidsOf(ask, asLogin(`select ${PIDS} ${sessions}`));
  // They have ended meanwhile.
  if (pids === null) return { ending };
  const remedy = 'End them with pg_terminate_backend(), and use one login for all holders or grant pg_signal_backend';
  const reason = `this role may not end the sessions of earlier holders (pid ${pids}). ${remedy}`;
  return { denial: blocked(what, reason, cause) };
}

async function pidsOf(ask: Ask, query: string): Promise<string | null> {
  const row = await ask(`select (${LOCKS} select (${query})) as pids from ${CLAIM}`);
  return (row as { readonly pids: string | null }).pids;
}

/**
 * A session belongs to its login. After `set role`, it may neither see nor end the other sessions
 * of that login, so the statement with this query leaves the role until its own end.
 */
function asLogin(query: string): string {
  return `case when set_config('role', 'none', true) is not null then (${query}) end`;
}

function blocked(what: string, reason: string, cause: unknown): KvorumError {
  return new KvorumError('ERR_TIMEOUT', `the claim of ${what} is blocked: ${reason}`, { outcome: 'none', cause });
}
