/**
 * Restores tells the new owner of a shard whether the cluster may have been restored, and then has
 * the copies of the shard's journals put back (put-back.ts) before any run is read.
 *
 * To a new owner, a restored cluster looks like any other. Comparing all runs with their copies at
 * each handoff would be safe, but each deploy would then need the database, and read all runs that
 * only wait.
 *
 * A restore ends all leases. So each instance keeps a "mark": a key with a lease that lists the
 * shards which it has recovered. If shard 7 moves during a deploy, its new owner finds 7 in the
 * mark of the old owner, and begins at once. After a restore no mark exists, so the owner compares
 * first. A mark that is missing for another reason only costs a comparison.
 */
import { isTransient } from '../../../base/retry.ts';
import { put } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { Bulkhead } from '../../../base/bulkhead.ts';
import { ownedShard } from '../../cells/cell-shard.ts';
import { keepTrying } from '../../keep-trying.ts';
import { ofShard } from '../../shard-report.ts';
import type { KitContext } from '../../types.ts';
import type { RunHistory } from '../record/run-history.ts';
import { refusalOf, selectWrittenRows } from '../record/runs-table.ts';
import type { ResultLease } from '../record/result-lease.ts';
import { readAll } from '../stored/journal.ts';
import { hasCopies } from './copies-table.ts';
import { readMarks, type Mark } from './marks.ts';
import { putBackEnded, putBackShard, type CopyOwner } from './put-back.ts';

/** Age at which a mark is written again. Its lease lasts for at least 20 hours. */
const RENEW_MS = 6 * 3_600_000;
/** Shards that are compared at the same time. */
const MAX_SHARDS = 4;
/** Number of ended runs that are searched for lost writes. No run of the shard begins meanwhile. */
const MAX_ENDED = 100_000;
/** Time by which the end of a run may precede an earlier end number, since clocks differ. */
const SKEW_MS = 60_000;

export class Restores {
  readonly #context: KitContext;
  readonly #history: RunHistory | null;
  readonly #lease: ResultLease;
  readonly #end = new AbortController();
  readonly #comparisons = new Bulkhead('comparisons of shards', MAX_SHARDS, Infinity);
  /** Owners whose shards are recovered → the revision with which `recover` has resolved. */
  readonly #recovered = new Map<CopyOwner, number>();
  #cancelRenewal: (() => void) | null = null;
  readonly #readMarks = shared(() => readMarks(this.#context));
  readonly #readEnds = shared(() => {
    const { client, keys } = this.#context;
    return readAll(client, { start: keys.ends, end: `${keys.pulse}\0` });
  });
  /** Whether the service has neither copies nor runs. A new service then compares no shard. */
  readonly #isEmpty = shared(async () => {
    const { client, keys, service } = this.#context;
    if (await this.#history!.read((sql) => hasCopies(sql, service), this.#end.signal)) return false;
    return (await client.keys({ prefix: keys.allRuns, limit: 1 })).entries.length === 0;
  });
  /** Lowest end number of the shards that wait for `#readWritten`. */
  #lowestEnd = Infinity;
  #hasReportedCut = false;
  #hasWarnedOfKeys = false;
  /** kit_runs has no index of shards, so they share a read. */
  readonly #readWritten = shared(() => {
    const since = this.#lowestEnd - SKEW_MS;
    this.#lowestEnd = Infinity;
    return this.#history!.read(
      (sql) => selectWrittenRows(sql, this.#context.service, since, MAX_ENDED),
      this.#end.signal,
    );
  });
  readonly #mark = shared(() => this.#writeMark());

  constructor(context: KitContext, history: RunHistory | null, lease: ResultLease) {
    this.#context = context;
    this.#history = history;
    this.#lease = lease;
  }

  /**
   * Puts back what a restore has taken from the shard. Resolves with a revision: if a run was
   * created after it and its journal says "not begun", that is true. An older run may have begun,
   * and a restore without copies may have erased that. The revision is 0 if the copies were
   * compared. Also resolves when the owner has to stop.
   */
  async recover(owner: CopyOwner): Promise<number> {
    const { context, shard, stopping } = owner;
    let trustedAfter = Infinity;
    const isExpected = (error: unknown): boolean =>
      context.database?.isUnavailable(error) === true ||
      (KvorumError.is(error) &&
        (isTransient(error) || error.code === 'ERR_SHARD_LOST') &&
        error.code !== 'ERR_TIMEOUT');
    const options = { part: 'copies of journals', signal: stopping, isExpected };
    const recovering = keepTrying(ofShard(context), options, async () => {
      const [{ marks, revision }, ends] = await Promise.all([this.#readMarks(), this.#readEnds()]);
      owner.ends.load(ends.entries);
      const [mark] = marks.filter(({ shards }) => shard.number in shards).toSorted((a, b) => b.at - a.at);
      trustedAfter = mark?.shards[shard.number] ?? ((await this.#putBack(owner)) ? 0 : revision);
      if (stopping.aborted) return true;
      this.#recovered.set(owner, trustedAfter);
      if (Math.abs(context.environment.wallNow() - (mark?.at ?? -Infinity)) > RENEW_MS) void this.#mark();
      this.#renewLater();
      return true;
    });
    await new Promise<void>((resolve) => {
      const onStop = (): void => {
        this.#recovered.delete(owner);
        resolve();
      };
      stopping.addEventListener('abort', onStop, { once: true });
      void recovering.then(resolve);
    });
    return trustedAfter;
  }

  stop(): void {
    this.#end.abort();
    this.#cancelRenewal?.();
  }

  /** Resolves with false if the service has no copies. */
  async #putBack(owner: CopyOwner): Promise<boolean> {
    const history = this.#history;
    if (history === null) return false;
    try {
      if (!(await this.#isEmpty())) await this.#comparisons.run(owner.stopping, () => putBackShard(owner, history));
      // A service on cells has no `transact`, and may have moved here without its end numbers.
      if (this.#context.cell === undefined) await this.#putBackEnded(owner);
      return true;
    } catch (error) {
      if (refusalOf(error) !== 'table') throw error;
      history.copies.refuseTable(error);
      return false;
    }
  }

  async #putBackEnded(owner: CopyOwner): Promise<void> {
    this.#lowestEnd = Math.min(this.#lowestEnd, owner.ends.last);
    const { rows, isComplete } = await this.#readWritten().catch((error: unknown) => {
      // The end of a run reports a missing kit_runs.
      if (refusalOf(error) !== 'table') throw error;
      return { rows: [], isComplete: true };
    });
    if (rows.length === 0) return;
    const outcome = await this.#comparisons.run(owner.stopping, () => putBackEnded(owner, rows));
    if (outcome === 'left ended') this.#warnOfKeys();
    if (outcome !== 'held' || isComplete || this.#hasReportedCut) return;
    this.#hasReportedCut = true;
    const message =
      `a restore has taken back transactions of runs that have ended, and only the last ${MAX_ENDED} ends were ` +
      'checked. Check the older rows of kit_runs since the snapshot whose details have a lastWrite';
    this.#context.report(new KvorumError('ERR_COMMIT_LOST', message), { part: 'table kit_runs' });
  }

  #warnOfKeys(): void {
    if (this.#hasWarnedOfKeys) return;
    this.#hasWarnedOfKeys = true;
    const message =
      `service ${this.#context.service}: the cluster began empty, so the keys that the ended runs of kit_runs have ` +
      'written with transact are gone. These runs stay ended. If you need the keys, stop the service and restore a backup';
    process.emitWarning(message, { type: 'KvorumWarning', code: 'KVORUM_LOST_KEYS' });
  }

  #renewLater(): void {
    if (this.#end.signal.aborted) return;
    const renew = (): void => {
      this.#cancelRenewal = null;
      this.#renewLater();
      void this.#mark();
    };
    this.#cancelRenewal ??= this.#context.environment.after(RENEW_MS, renew, true);
  }

  /** Never rejects: without the mark, the next owner only compares again. */
  async #writeMark(): Promise<void> {
    if (this.#recovered.size === 0) return;
    try {
      const { client, environment, instance, keys } = this.#context;
      const lease = await this.#lease.id();
      const owners = [...this.#recovered];
      const oldest = owners[0]?.[0].shard;
      if (oldest === undefined) return;
      const shards = Object.fromEntries(owners.map(([{ shard }, trustedAfter]) => [shard.number, trustedAfter]));
      const key = `${keys.marks}${encodeURIComponent(instance?.name ?? '')}/${oldest.token}`;
      const value = JSON.stringify({ at: Math.floor(environment.wallNow()), shards } satisfies Mark);
      // Only while this instance owns the shard. A restore ends that ownership, so a delayed write
      // cannot put a mark into the restored cluster.
      await client.txn({ if: [ownedShard(oldest)], then: [put(key, value, { lease })] }, { signal: this.#end.signal });
    } catch (error) {
      this.#lease.failed(error);
    }
  }
}

/** Returns a function whose callers share one call of `work` that begins after they have asked. */
function shared<T>(work: () => Promise<T>): () => Promise<T> {
  let last: Promise<unknown> = Promise.resolve();
  let next: Promise<T> | null = null;
  return () => {
    if (next !== null) return next;
    next = last.then(() => {
      next = null;
      return work();
    });
    last = next.catch(() => undefined);
    return next;
  };
}
