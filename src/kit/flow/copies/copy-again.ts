/**
 * Stores again what a database has lost: the copies of the open runs, and the rows of the runs
 * whose results the cluster still has. It works beside the owners of the shards, with one statement
 * at a time. That is safe, since a row of a copy is never replaced by an older one.
 */
import { shardsOf } from '../../cells/cell-place.ts';
import type { Sql } from '../../database/types.ts';
import { inParallel } from '../../in-parallel.ts';
import { endOf } from '../../keys.ts';
import { CLEANING_MS } from '../../tx/cleaner.ts';
import type { KitContext } from '../../types.ts';
import type { RunName } from '../record/describe-run.ts';
import type { StoredRun } from '../record/recorded-end.ts';
import { refusalOf, withoutBuried } from '../record/runs-table.ts';
import type { RunRow } from '../record/runs-table.ts';
import type { FinishedRun } from '../records.ts';
import { Journal, readAll } from '../run/journal.ts';
import { changeCopies, selectCopies } from './copies-table.ts';
import type { CopyChange, StoredCopy } from './copies-table.ts';
import { comparedShards } from './marks.ts';
import { ShardEnds } from './shard-ends.ts';
import { copiesByRun, listRuns } from './shard-list.ts';
import { isAhead, parseStamp, STAMP_PART } from './stamp.ts';
import { readWhole } from './whole-copy.ts';

/** See `RunHistory`. */
export interface Tables {
  read<T>(call: (sql: Sql) => Promise<T>, stop: AbortSignal): Promise<T>;
  endOf(name: RunName, run: StoredRun, stop: AbortSignal): Promise<FinishedRun | null>;
  storeAgain(rows: readonly RunRow[], stop: AbortSignal): Promise<void>;
}

/** Results of one read, and rows of one commit. */
const MAX_ROWS = 50;

export async function copyAgain(context: KitContext, tables: Tables, stop: AbortSignal): Promise<void> {
  // First: a restore deletes the results, while the open runs are in each snapshot.
  await storeResults(context, tables, stop);
  const compared = await comparedShards(context);
  for (const shard of shardsOf(context.cell)) {
    const comparison = new ShardComparison(context, tables, shard, stop);
    // An owner may have deleted a copy just before it was written here.
    if (await comparison.compare(true, compared.has(shard))) await comparison.compare(false, compared.has(shard));
  }
}

/**
 * Deletes copies older than `keepMs` whose runs have ended. No row of kit_runs leads to them if the
 * end has stored none. Each cleaning takes another shard.
 */
export async function dropOldCopies(
  context: KitContext,
  tables: Tables,
  keepMs: number,
  stop: AbortSignal,
): Promise<void> {
  const now = context.environment.wallNow();
  const shards = shardsOf(context.cell);
  const shard = shards[Math.floor(now / CLEANING_MS) % shards.length]!;
  await new ShardComparison(context, tables, shard, stop).dropOlder(now - keepMs);
}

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
      // The lowest token replaces no row.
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

class ShardComparison {
  readonly #context: KitContext;
  readonly #tables: Tables;
  readonly #shard: number;
  readonly #stop: AbortSignal;

  constructor(context: KitContext, tables: Tables, shard: number, stop: AbortSignal) {
    this.#context = context;
    this.#tables = tables;
    this.#shard = shard;
    this.#stop = stop;
  }

  /**
   * Deletes stale copies. Resolves with true if it has written a copy. `isCompared`: see
   * `comparedShards`.
   */
  async compare(mayWrite: boolean, isCompared: boolean): Promise<boolean> {
    const { client, keys } = this.#context;
    const signal = this.#stop;
    const byRun = copiesByRun(keys, await this.#copies());
    const { stamped, entries } = await this.#dropEnded(byRun, isCompared);
    const runs = [...stamped];
    const stamps = await inParallel(runs, ([key]) => client.get(key + STAMP_PART, { signal }));
    let hasWritten = false;
    for (const [i, [key, name]] of runs.entries()) {
      const [text, copies] = [stamps[i]?.value, byRun.get(key) ?? []];
      if (text === undefined) continue;
      const [stamp, count] = [parseStamp(text), entries.get(key) ?? 0];
      if (copies.some((copy) => isAhead(copy, stamp, count))) continue;
      const own = copies.find(({ copy }) => copy === stamp.copy);
      if (own?.number === stamp.number && own.entries === count) {
        await this.#drop(copies.filter((copy) => copy !== own));
      } else if (mayWrite && (await this.#write(name))) hasWritten = true;
    }
    return hasWritten;
  }

  async dropOlder(time: number): Promise<void> {
    const old = (await this.#copies()).filter(({ number }) => number < time);
    if (old.length > 0) await this.#dropEnded(copiesByRun(this.#context.keys, old), false);
  }

  #copies(): Promise<readonly StoredCopy[]> {
    return this.#tables.read((sql) => selectCopies(sql, this.#context.service, this.#shard), this.#stop);
  }

  /** Deletes those of the copies whose runs have ended. Resolves with the runs of the shard. */
  async #dropEnded(byRun: ReturnType<typeof copiesByRun>, isCompared: boolean): ReturnType<typeof listRuns> {
    const { client, keys } = this.#context;
    // Before the runs: after a restore, an owner puts its runs back before the next one ends.
    const ends = new ShardEnds(this.#context, this.#shard);
    if (byRun.size > 0) ends.load((await readAll(client, { prefix: `${keys.ends}${this.#shard}/` })).entries);
    // Earlier releases, and the cluster that a service has left, have stored no number here.
    const known = ends.last === 0 && isCompared ? Infinity : ends.last;
    const runs = await listRuns(this.#context, this.#shard, this.#stop);
    for (const [key, copies] of byRun) {
      if (!runs.entries.has(key)) await this.#drop(copies.filter(({ number }) => number <= known));
    }
    return runs;
  }

  async #write(name: RunName): Promise<boolean> {
    const key = this.#context.keys.run(name.flow, name.id);
    const written = await readWhole(this.#context, name);
    if (written === null) return false;
    const journal = Journal.ofCopy(key, written.parts);
    // A restore has brought the run back, and its owner wakes it because it has no copy.
    if ((await this.#tables.endOf(name, journal, this.#stop)) !== null) return false;
    await this.#change({ ...name, written, dropped: [], taken: journal.record.taken ?? [] });
    return true;
  }

  /** `copies`: of one id. */
  async #drop(copies: readonly StoredCopy[]): Promise<void> {
    if (copies.length === 0) return;
    await this.#change({ ...copies[0]!, written: null, dropped: copies.map(({ copy }) => copy), taken: [] });
  }

  #change(change: CopyChange): Promise<void> {
    return store(this.#context, this.#tables, [change], this.#stop);
  }
}
