/**
 * JournalCopies keeps a copy of each begun journal in the database. An owner commits to the
 * cluster, copies, and only then acts. So the copies know each decision that has had an effect.
 *
 * Invariant: a copy is a state that its journal has had. One statement is under way at a time, and
 * if it fails, its runs are copied whole from the cluster. No run waits for a copy meanwhile.
 */
import { Backoff } from '../../../client/calls/backoff.ts';
import { isTransient } from '../../../client/calls/retry.ts';
import { pause, within } from '../../../client/environment.ts';
import { KvorumError } from '../../../errors.ts';
import type { Database, Sql } from '../../database/types.ts';
import { inParallel } from '../../in-parallel.ts';
import { joined } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import type { RunName } from '../record/describe-run.ts';
import { refusalOf, withLockTimeout } from '../record/runs-table.ts';
import { readAll } from '../run/journal.ts';
import { storedMessage } from '../stored-error.ts';
import { changeCopies } from './copies-table.ts';
import type { CopyChange, Parts } from './copies-table.ts';
import { isCopied, parseStamp, STAMP_PART } from './stamp.ts';
import type { Stamp } from './stamp.ts';

export interface CopyRequest {
  /**
   * The commit to copy. Without `parts`, the whole journal is read from the cluster, and nothing
   * changes if a restore has taken the commit meanwhile.
   */
  readonly commit?: { readonly stamp: Stamp; readonly parts?: Parts };
  /** See `CopyChange`. */
  readonly dropped?: readonly string[];
  readonly taken?: readonly string[];
}

/** Changes to the copies of one id that the database does not have yet. */
interface Lack extends RunName {
  /** Null if there is nothing to write. `parts` is null for the whole journal. */
  commit: { readonly stamp: Stamp; readonly parts: Parts | null } | null;
  readonly dropped: Set<string>;
  readonly taken: Set<string>;
  readonly copied: PromiseWithResolvers<void>;
}

/** Runs of one statement, and the size of its values in characters. One run may exceed that. */
const MAX_RUNS = 500;
const MAX_LENGTH = 4 * 1024 * 1024;
/** Runs of one statement while the copies are behind. Each may have 1 MiB. */
const MAX_LATE_RUNS = 64;
/** Ended runs that are remembered while the copies are behind. The cleaner finds the others. */
const MAX_LACKS = 100_000;
/** Time for which runs wait for a statement. */
const WAIT_MS = 1000;
/** Time after which a statement is given up. Its connection may be dead. */
const TIMEOUT_MS = 30_000;
/** Time for which a later statement waits for a locked table. */
const LOCK_TIMEOUT_MS = 5000;
const BACKOFF = { baseMs: 200, maxMs: 5000 };
/** Pause after the database has refused the table. */
const REFUSED_MS = 60_000;

export class JournalCopies {
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #stop: AbortSignal;
  readonly #report: (kind: string, error: unknown, key?: string) => void;
  /** By flow and id, the oldest first. */
  readonly #lacks = new Map<string, Lack>();
  /** Lacks of the statement that is under way. */
  #sent: readonly Lack[] = [];
  /** Ids whose last change the database has refused. Their next change is the whole journal. */
  readonly #refused = new Set<string>();
  #isWriting = false;
  /** The last statement has failed, or is late. */
  #isBehind = false;
  #isTableRefused = false;

  /** `report` limits the reports of each kind. */
  constructor(
    context: KitContext,
    database: Database,
    stop: AbortSignal,
    report: (kind: string, error: unknown, key?: string) => void,
  ) {
    this.#context = context;
    this.#database = database;
    this.#stop = stop;
    this.#report = report;
  }

  /** Number of runs that have gone on although the database lacks their last commits. */
  get uncopied(): number {
    const late = [...(this.#isBehind ? this.#sent : []), ...this.#lacks.values()].filter(
      ({ commit }) => commit !== null && (this.#isBehind || commit.parts === null),
    );
    return new Set([...late.map(keyOf), ...this.#refused]).size;
  }

  /** Resolves when no run waits for one of the present changes. Null if none does. */
  get pending(): Promise<void> | null {
    if (this.#isBehind) return null;
    return ([...this.#lacks.values()].at(-1) ?? this.#sent[0])?.copied.promise ?? null;
  }

  /** Resolves when the database has the change, or is too late for it. Never rejects. */
  change(name: RunName, { commit, dropped = [], taken = [] }: CopyRequest): Promise<void> {
    const key = keyOf(name);
    const lack = this.#lacks.get(key) ?? newLack(name);
    const before = lack.commit;
    if (commit !== undefined) {
      const { stamp, parts = null } = commit;
      const earlier = before?.stamp.copy === stamp.copy ? before.parts : undefined;
      const isWhole = this.#refused.delete(key) || this.#isBehind || earlier === null || parts === null;
      lack.commit = { stamp, parts: isWhole ? null : earlier === undefined ? parts : new Map([...earlier, ...parts]) };
    } else if (dropped.length > 0) {
      this.#refused.delete(key);
      if (before !== null && dropped.includes(before.stamp.copy)) lack.commit = null;
    }
    const hasRoom = !this.#isTableRefused && this.#lacks.size < MAX_LACKS;
    if (!hasRoom && lack.commit !== null && dropped.includes(lack.commit.stamp.copy)) lack.commit = null;
    if (hasRoom) for (const copy of dropped) lack.dropped.add(copy);
    if (hasRoom) for (const id of taken) lack.taken.add(id);
    if (lack.commit === null && lack.dropped.size + lack.taken.size === 0) {
      this.#lacks.delete(key);
      lack.copied.resolve();
    } else this.#lacks.set(key, lack);
    if (!this.#isWriting) void this.#writeUntilDone();
    return this.#isBehind ? Promise.resolve() : lack.copied.promise;
  }

  /** Reports that the service cannot use the table. */
  refuseTable(cause: unknown): void {
    const message =
      `cannot use the table kit_journals: ${storedMessage(cause)}. After a restore of the cluster, runs may ` +
      'decide again. Apply the statements of `kvorum kit tables` and grant access to the table';
    this.#report('table', new KvorumError('ERR_CONFIG', message, { cause }));
  }

  async #writeUntilDone(): Promise<void> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment, BACKOFF);
    this.#isWriting = true;
    // The other runs of the same commit come in this turn.
    await new Promise<void>((resolve) => process.nextTick(resolve));
    while (this.#lacks.size > 0 && !this.#stop.aborted) {
      const sent = (this.#sent = this.#take());
      let isWritten = false;
      const cancel = environment.after(WAIT_MS, () => this.#fallBehind());
      const writing = this.#write(sent).then(
        () => (isWritten = true),
        (error: unknown) => this.#failed(error),
      );
      await within(environment, TIMEOUT_MS, writing);
      cancel();
      this.#sent = [];
      for (const { copied } of sent) copied.resolve();
      if (isWritten) {
        this.#isBehind = this.#isTableRefused = false;
        backoff.reset();
        continue;
      }
      this.#keep(sent);
      await pause(environment, this.#isTableRefused ? REFUSED_MS : backoff.next(), this.#stop);
    }
    if (this.#stop.aborted) this.#fallBehind();
    this.#isWriting = false;
  }

  #take(): readonly Lack[] {
    const taken: Lack[] = [];
    let [length, wholes] = [0, 0];
    for (const [key, lack] of this.#lacks) {
      this.#lacks.delete(key);
      taken.push(lack);
      if (lack.commit?.parts === null) wholes++;
      for (const value of lack.commit?.parts?.values() ?? []) length += value.length;
      if (taken.length === MAX_RUNS || length > MAX_LENGTH || wholes === (this.#isBehind ? 1 : MAX_LATE_RUNS)) break;
    }
    return taken;
  }

  async #write(lacks: readonly Lack[]): Promise<void> {
    const wholes = lacks.filter(({ commit }) => commit?.parts === null);
    const read = wholes.length === 0 ? [] : await inParallel(wholes, (lack) => this.#read(lack));
    const changes = lacks.flatMap((lack): CopyChange | [] => {
      const { flow, id, commit, dropped, taken } = lack;
      const written = commit && (commit.parts ? { ...commit, parts: commit.parts } : read[wholes.indexOf(lack)]!);
      if (written === 'lost') return [];
      // A restore has taken the run back to the copy, so the run needs its messages again.
      if (written !== null && dropped.has(written.stamp.copy)) return { flow, id, written, dropped: [], taken: [] };
      return { flow, id, written, dropped: [...dropped], taken: [...taken] };
    });
    await this.#store(changes);
  }

  /**
   * Resolves with null if the run has ended meanwhile. `lost`: a restore has taken the commit, so
   * the old copy is the newest state of the run.
   */
  async #read({ flow, id, commit }: Lack): Promise<CopyChange['written'] | 'lost'> {
    const { client, keys } = this.#context;
    const prefix = keys.run(flow, id);
    const { entries } = await readAll(client, { prefix });
    const all = entries.map(({ key, value }) => [key.slice(prefix.length), value] as const);
    const text = all.find(([part]) => part === STAMP_PART)?.[1];
    // A restore deletes all results.
    if (text === undefined) return (await client.get(keys.finished(flow, id))) === null ? 'lost' : null;
    const stamp = parseStamp(text);
    if (stamp.number < commit!.stamp.number) return 'lost';
    return { stamp, parts: new Map(all.filter(([part]) => isCopied(part))) };
  }

  async #store(changes: readonly CopyChange[]): Promise<void> {
    const { environment, service } = this.#context;
    const store = (sql: Sql): Promise<void> =>
      changeCopies(this.#database, sql, service, changes, Math.floor(environment.wallNow()));
    try {
      await withLockTimeout(this.#database, this.#isBehind ? LOCK_TIMEOUT_MS : undefined, store);
    } catch (error) {
      if (refusalOf(error) !== 'row') throw error;
      if (changes.length > 1) {
        for (const change of changes) await this.#store([change]);
        return;
      }
      const key = keyOf(changes[0]!);
      const next = this.#lacks.get(key);
      if (next === undefined) this.#refused.add(key);
      else next.commit &&= { ...next.commit, parts: null };
      this.#report('row', error, changes[0]!.id);
    }
  }

  #failed(error: unknown): void {
    this.#isTableRefused = refusalOf(error) === 'table';
    // Other parts of the service report an outage.
    const isOutage = this.#database.isUnavailable(error) || (KvorumError.is(error) && isTransient(error));
    if (this.#isTableRefused) this.refuseTable(error);
    else if (!isOutage) this.#report('write', error);
  }

  /** Puts the lacks of a failed statement back, behind the others. */
  #keep(failed: readonly Lack[]): void {
    for (const lack of failed) {
      const next = this.#lacks.get(keyOf(lack));
      if (next === undefined) {
        this.#lacks.set(keyOf(lack), { ...lack, copied: Promise.withResolvers() });
        continue;
      }
      for (const copy of lack.dropped) next.dropped.add(copy);
      for (const id of lack.taken) next.taken.add(id);
      if (lack.commit !== null && !next.dropped.has(lack.commit.stamp.copy)) next.commit ??= lack.commit;
    }
    this.#fallBehind();
  }

  /** Lets all runs go on, and forgets their values. */
  #fallBehind(): void {
    this.#isBehind = true;
    for (const { copied } of this.#sent) copied.resolve();
    for (const lack of this.#lacks.values()) {
      lack.commit &&= { ...lack.commit, parts: null };
      lack.copied.resolve();
    }
  }
}

function newLack({ flow, id }: RunName): Lack {
  return { flow, id, commit: null, dropped: new Set(), taken: new Set(), copied: Promise.withResolvers() };
}

function keyOf({ flow, id }: RunName): string {
  return joined(flow, id);
}
