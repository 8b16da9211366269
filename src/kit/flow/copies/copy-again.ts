/**
 * Refills a database that has lost commits (database-losses.ts) from the cluster. It is the reverse
 * of put-back.ts.
 *
 * For example, a failover loses the last copy of a waiting order, and the row of kit_runs that says
 * that another order has ended. A later restore of the cluster would let both orders decide again.
 * So one instance stores the ends whose results the cluster still has, copies each open run whose
 * copy is missing or behind, and deletes the copies of ended runs.
 *
 * The owners of the shards keep working meanwhile. That is safe, since a row of a copy is never
 * replaced by a row with an older version stamp.
 *
 * A copy may also be ahead of a shard whose owner has already put its copies back. The owner has
 * then seen an incomplete database. That is reported, and all copies of runs that the cluster lacks
 * are kept, so that the operator can restore the snapshot again.
 */
import type { Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { shardsOf } from '../../cells/cell-place.ts';
import type { Sql } from '../../database/types.ts';
import { inParallel } from '../../in-parallel.ts';
import { endOf } from '../../keys.ts';
import { CLEANING_MS } from '../../tx/cleaner.ts';
import type { KitContext } from '../../types.ts';
import type { StoredRun } from '../record/recorded-end.ts';
import { refusalOf, withoutBuried, type RunRow } from '../record/runs-table.ts';
import type { FinishedRun, RunName } from '../stored/records.ts';
import { Journal, readAll } from '../stored/journal.ts';
import { changeCopies, selectCopies, selectParts, type CopyChange, type StoredCopy } from './copies-table.ts';
import { comparedShards, confirmGrant } from './marks.ts';
import { ShardEnds } from './shard-ends.ts';
import { copiesByRun, listRuns } from './shard-list.ts';
import { isAhead, parseStamp, STAMP_PART, type Parts } from '../stored/version-stamp.ts';
import { readWhole } from './whole-copy.ts';

/** See `RunHistory`. */
export interface Tables {
  read<T>(call: (sql: Sql) => Promise<T>, stop: AbortSignal): Promise<T>;
  endOf(name: RunName, run: StoredRun, stop: AbortSignal): Promise<FinishedRun | null>;
  hasEnded(stored: StoredCopy, run: StoredRun, stop: AbortSignal): Promise<boolean>;
  storeAgain(rows: readonly RunRow[], stop: AbortSignal): Promise<void>;
}

/** Term of the instance that compares: it owns the first shard of its cell. */
export interface Term {
  readonly grant: Shard;
  readonly stop: AbortSignal;
}

/** Results of one read, and rows of one commit. */
const MAX_ROWS = 50;

/**
 * `isFirst`: the two stores have not been compared before. So the copies may be those of an earlier
 * release, which stores no numbers of ends and may leave holes.
 */
export async function copyAgain(context: KitContext, tables: Tables, isFirst: boolean, term: Term): Promise<void> {
  // The ends come first, since only they are at risk: a restore deletes all results.
  await storeResults(context, tables, term.stop);
  const compared = await comparedShards(context);
  const comparisons = shardsOf(context.cell).map((shard) => new ShardComparison(context, tables, shard, term));
  for (const comparison of comparisons) {
    const options = { isFirst, isCompared: compared.has(comparison.shard) };
    // A run may have ended just before its copy was written here. A second pass, which writes no
    // copies, finds such leftovers.
    if (await comparison.compare(true, options)) await comparison.compare(false, options);
  }
  const missed = comparisons.flatMap(({ ahead }) => ahead);
  if (missed.length === 0) {
    for (const comparison of comparisons) await comparison.dropEnded();
    return;
  }
  // If the cluster was restored during the comparison, this rejects, and there is nothing to
  // report: the next owners put these copies back.
  await confirmGrant(context, term.grant, term.stop);
  // The owners have missed these copies, and have ended other runs since. So an end number above a
  // stamp no longer proves that the run has ended, and `dropEnded` must not run.
  const message =
    `the database has got newer copies of ${missed.length} or more runs after the service had started on a ` +
    'restored cluster. These runs may decide again. Stop the service, and restore the snapshot again';
  context.report(new KvorumError('ERR_CONFIG', message), { part: 'table kit_journals', key: missed[0]!.id });
}

/**
 * Deletes copies older than `keepMs` whose runs have ended. No row of kit_runs leads to them if the
 * end has stored none. Each cleaning takes another shard.
 */
export async function dropOldCopies(context: KitContext, tables: Tables, keepMs: number, term: Term): Promise<void> {
  const now = context.environment.wallNow();
  const shards = shardsOf(context.cell);
  const shard = shards[Math.floor(now / CLEANING_MS) % shards.length]!;
  await new ShardComparison(context, tables, shard, term).dropOlder(now - keepMs);
}

/** Stores the row of kit_runs, and the marks of taken messages, for each result in the cluster. */
async function storeResults(context: KitContext, tables: Tables, signal: AbortSignal): Promise<void> {
  const { client, keys, service } = context;
  let start = keys.allResults;
  for (;;) {
    // No cursor: its revision could be compacted meanwhile.
    const { entries } = await client.list({ start, end: endOf(keys.allResults), limit: MAX_ROWS, signal });
    if (entries.length === 0) return;
    const [rows, marks]: [RunRow[], CopyChange[]] = [[], []];
    for (const { key, value } of entries) {
      const { row, ...record } = JSON.parse(value) as FinishedRun;
      if (row === undefined) continue;
      const { revision, origin = record.run, caller, taken } = row;
      const [flow = '', id = ''] = key.split('/').slice(-2).map(decodeURIComponent);
      // With the lowest fencing token, this row never replaces a row that an owner has written.
      rows.push({ flow, id, revision, origin, caller, token: 0, record });
      if (taken !== undefined) marks.push({ flow, id, written: null, dropped: [], taken });
    }
    const unburied = await tables.read((sql) => withoutBuried(sql, service, rows), signal);
    if (unburied.length > 0) await tables.storeAgain(unburied, signal);
    await store(context, tables, marks, signal);
    start = `${entries.at(-1)!.key}\0`;
  }
}

async function store(
  { database, environment, service }: KitContext,
  tables: Tables,
  changes: readonly CopyChange[],
  stop: AbortSignal,
): Promise<void> {
  const at = Math.floor(environment.wallNow());
  try {
    await tables.read((sql) => changeCopies(database!, sql, service, changes, at), stop);
  } catch (error) {
    // The owner of a run reports a value that the database refuses.
    if (refusalOf(error) !== 'row') throw error;
  }
}

interface CompareOptions {
  /** See `copyAgain`. */
  readonly isFirst?: boolean;
  /**
   * The owner of the shard has put its copies back since the last restore: see `comparedShards`.
   */
  readonly isCompared?: boolean;
  /** The copies are older than `keepRuns`, so end numbers count even if `ShardEnds.isInDoubt`. */
  readonly isExpired?: boolean;
}

/** Compares the runs of one shard in the cluster with their copies in the database. */
class ShardComparison {
  readonly shard: number;
  /** Runs whose copies the owner would have put back, if it had seen them. */
  ahead: RunName[] = [];
  readonly #context: KitContext;
  readonly #tables: Tables;
  readonly #grant: Shard;
  readonly #stop: AbortSignal;
  /** Copies of ended runs. */
  #ended: StoredCopy[] = [];

  constructor(context: KitContext, tables: Tables, shard: number, { grant, stop }: Term) {
    this.#context = context;
    this.#tables = tables;
    this.shard = shard;
    this.#grant = grant;
    this.#stop = stop;
  }

  /** Resolves with true if it has written a copy. */
  async compare(mayWrite: boolean, options: CompareOptions): Promise<boolean> {
    const { client, keys } = this.#context;
    const signal = this.#stop;
    const byRun = copiesByRun(keys, await this.#copies());
    const { stamped, entries } = await this.#findEnded(byRun, options);
    const runs = [...stamped];
    const stamps = await inParallel(runs, ([key]) => client.get(key + STAMP_PART, { signal }));
    let hasWritten = false;
    for (const [i, [key, name]] of runs.entries()) {
      const [text, copies] = [stamps[i]?.value, byRun.get(key) ?? []];
      if (text === undefined) continue;
      const [stamp, count] = [parseStamp(text), entries.get(key) ?? 0];
      // The cluster gets each stamp before the copy does. So only a restore explains a larger one.
      if (options.isCompared && copies.some(({ number }) => number > stamp.number)) this.ahead.push(name);
      if (copies.some((copy) => isAhead(copy, stamp, count))) continue;
      const own = copies.find(({ copy }) => copy === stamp.copy);
      const isCurrent = own?.number === stamp.number && own.entries === count;
      if (isCurrent && !(mayWrite && options.isFirst && (await this.#hasHole(own)))) {
        await this.#drop(copies.filter((copy) => copy !== own));
      } else if (mayWrite && (await this.#write(name))) hasWritten = true;
    }
    return hasWritten;
  }

  async dropOlder(time: number): Promise<void> {
    const old = (await this.#copies()).filter(({ number }) => number < time);
    if (old.length === 0) return;
    await this.#findEnded(copiesByRun(this.#context.keys, old), { isExpired: true });
    await this.dropEnded();
  }

  /** Deletes the copies of the ended runs that the last comparison has found. */
  async dropEnded(): Promise<void> {
    for (const copies of copiesByRun(this.#context.keys, this.#ended).values()) await this.#drop(copies);
  }

  #copies(): Promise<readonly StoredCopy[]> {
    return this.#tables.read((sql) => selectCopies(sql, this.#context.service, this.shard), this.#stop);
  }

  /**
   * Sorts the copies whose runs the cluster lacks into `#ended` and `ahead`. Copies in doubt go
   * into neither. Resolves with the runs of the shard.
   */
  async #findEnded(
    byRun: ReturnType<typeof copiesByRun>,
    { isFirst, isCompared, isExpired }: CompareOptions,
  ): ReturnType<typeof listRuns> {
    [this.ahead, this.#ended] = [[], []];
    // Read the end numbers before the runs. After a restore, an owner puts all runs back before it
    // ends any. In the other order, a run that is put back between the reads would look ended.
    const ends = byRun.size > 0 ? await this.#ends() : null;
    const runs = await listRuns(this.#context, this.shard, this.#stop);
    if (ends === null) return runs;
    const proven = ends.isInDoubt && !isExpired ? 0 : ends.last;
    // A shard has no end number if an earlier release has ended its runs, or if the service has
    // moved here from another cluster. At the first comparison, its missing runs count as ended.
    const known = ends.last === 0 && isFirst && isCompared ? Infinity : proven;
    for (const stored of [...byRun].flatMap(([key, copies]) => (runs.entries.has(key) ? [] : copies))) {
      if (stored.number <= known || (isCompared && (await this.#hasEnded(stored)))) this.#ended.push(stored);
      // The run may have ended since the first read.
      else if (isCompared && stored.number > (await this.#ends()).last) this.ahead.push(stored);
    }
    return runs;
  }

  async #ends(): Promise<ShardEnds> {
    const { client, keys } = this.#context;
    const ends = new ShardEnds(this.#context, this.shard);
    ends.load((await readAll(client, { prefix: `${keys.ends}${this.shard}/` })).entries);
    return ends;
  }

  /** For a run that the cluster lacks. An earlier release may have ended it without a number. */
  async #hasEnded(stored: StoredCopy): Promise<boolean> {
    const { client, keys } = this.#context;
    const { flow, id } = stored;
    if ((await client.get(keys.finished(flow, id), { signal: this.#stop })) !== null) return true;
    const parts = await this.#parts(stored);
    // A late statement may have written a part of a copy that was deleted.
    if (!parts.has('')) return true;
    return await this.#tables.hasEnded(stored, Journal.ofCopy(keys.run(flow, id), parts), this.#stop);
  }

  /**
   * Compares all values, since a lost update of an entry shows in neither stamp nor entry count.
   */
  async #hasHole(stored: StoredCopy): Promise<boolean> {
    const [parts, whole] = await Promise.all([this.#parts(stored), readWhole(this.#context, stored)]);
    return [...(whole?.parts ?? [])].some(([part, value]) => parts.get(part) !== value);
  }

  #parts(stored: StoredCopy): Promise<Parts> {
    return this.#tables.read((sql) => selectParts(sql, this.#context.service, stored), this.#stop);
  }

  async #write(name: RunName): Promise<boolean> {
    const key = this.#context.keys.run(name.flow, name.id);
    const written = await readWhole(this.#context, name);
    if (written === null) return false;
    const journal = Journal.ofCopy(key, written.parts);
    // The run has ended, and a restore has brought it back as open. Write no copy: the missing copy
    // is what makes `putBackShard` wake the run, which then finds its end.
    if ((await this.#tables.endOf(name, journal, this.#stop)) !== null) return false;
    await this.#change({ ...name, written, dropped: [], taken: journal.record.taken ?? [] });
    return true;
  }

  /** `copies`: of one id. */
  async #drop(copies: readonly StoredCopy[]): Promise<void> {
    if (copies.length === 0) return;
    await confirmGrant(this.#context, this.#grant, this.#stop);
    await this.#change({ ...copies[0]!, written: null, dropped: copies.map(({ copy }) => copy), taken: [] });
  }

  #change(change: CopyChange): Promise<void> {
    return store(this.#context, this.#tables, [change], this.#stop);
  }
}
