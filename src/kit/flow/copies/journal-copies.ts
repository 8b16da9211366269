/**
 * JournalCopies writes each commit of a run's journal to the service's SQL database too, into the
 * table kit_journals (ADR 0053).
 *
 * A restore takes the cluster back to a snapshot, but not the outside world. Suppose that a run has
 * got the message `packed` since the snapshot, and has shipped its order. After the restore, the
 * run would time out and refund that order. So a run acts on a commit only when the database has a
 * copy of it, and put-back.ts returns the copies to a restored cluster.
 *
 * The runs of an instance share one statement at a time, and wait for it for as long as it takes.
 * If a statement fails, the copies are "behind", and the changes become the backlog. To bound the
 * memory, each journal of the backlog is later read from the cluster and copied whole.
 *
 * Invariant: a copy is a state that its journal has had, never a state with a commit left out.
 */
import { Backoff } from '../../../base/backoff.ts';
import { pause, within } from '../../../base/environment.ts';
import { isTransient } from '../../../base/retry.ts';
import { KvorumError } from '../../../errors.ts';
import { inBackground } from '../../background-context.ts';
import type { Database, Sql } from '../../database/types.ts';
import { inParallel } from '../../in-parallel.ts';
import { joined } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import { refusalOf, withLockTimeout } from '../record/runs-table.ts';
import type { RunName } from '../stored/records.ts';
import { storedMessage } from '../stored/stored-error.ts';
import { changeCopies, type CopyChange } from './copies-table.ts';
import { DatabaseWaits, WAIT_MS } from './database-waits.ts';
import type { CopiedCommit, Parts, VersionStamp } from '../stored/version-stamp.ts';
import { readWhole } from './whole-copy.ts';

export interface CopyRequest {
  /**
   * The commit to copy. Without `parts`, the whole journal is read from the cluster. If a restore
   * has lost the commit by then, the request changes nothing.
   */
  readonly commit?: CopiedCommit | { readonly stamp: VersionStamp; readonly parts?: undefined };
  /** Names of the copies to delete. One run id can have several: see `VersionStamp.copy`. */
  readonly dropped?: readonly string[];
  /** Ids of messages to mark as taken, so that no later run gets them again. */
  readonly taken?: readonly string[];
}

/**
 * The changes to the copies of one run id that the database does not have yet. Further changes of
 * that id are merged into it until a statement takes it.
 */
interface PendingWrite extends RunName {
  /** Null if there is nothing to write. `parts` is null for the whole journal. */
  commit: (Omit<CopiedCommit, 'parts'> & { readonly parts: Parts | null }) | null;
  readonly dropped: Set<string>;
  readonly taken: Set<string>;
  /** Resolves the promise that `change` has returned to the waiting run. */
  readonly copied: PromiseWithResolvers<boolean>;
}

/**
 * Result of a statement. `gap`: a copy lacks the commit before the new one, so the new one was left
 * out. `refused row`: the database has rejected the values of a run.
 */
type Outcome = 'written' | 'gap' | 'refused row';

/** Most runs in one statement, and most characters of values. The last run may exceed that size. */
const MAX_RUNS = 500;
const MAX_LENGTH = 4 * 1024 * 1024;
/** Most journals that one statement copies whole. Each may have 1 MiB. */
const MAX_WHOLE_RUNS = 64;
/**
 * Number of pending writes from which further deletions and marks of messages are discarded, to
 * bound the memory in an outage. `dropOldCopies` and `dropEnded` delete those copies later.
 */
const MAX_QUEUED = 100_000;
/** Time after which a statement is given up. Its connection may be dead. */
const TIMEOUT_MS = 30_000;
/** Longest wait of a statement for a locked table while the copies are behind. */
const LOCK_TIMEOUT_MS = 5000;
const BACKOFF = { baseMs: 200, maxMs: 5000 };
/** Pause after a statement has failed because the table is missing, or access to it is denied. */
const REFUSED_MS = 60_000;

export class JournalCopies {
  readonly waits: DatabaseWaits;
  readonly #context: KitContext;
  readonly #database: Database;
  readonly #stop: AbortSignal;
  readonly #report: (kind: string, error: unknown, key?: string) => void;
  readonly #onOutcome: (isCopied: boolean) => void;
  /** Pending writes that no statement has taken yet, by flow and id, the oldest first. */
  readonly #queued = new Map<string, PendingWrite>();
  /**
   * Keys of the pending writes that have come while the copies were not behind. The other keys of
   * `#queued` are the backlog.
   */
  readonly #arrivals = new Set<string>();
  /** Pending writes of the running statement. */
  #sent: readonly PendingWrite[] = [];
  /** Ids whose last change the database has refused. Their next change is the whole journal. */
  readonly #refused = new Set<string>();
  /** Ids whose commits a restore has lost, so that no statement has copied them. */
  readonly #lost = new Set<string>();
  #lastAwaited: Promise<boolean> | null = null;
  /** Resolves at the end of the next statement. Null unless a run waits for the backlog. */
  #nextStatement: PromiseWithResolvers<void> | null = null;
  #isWriting = false;
  /** The last statement has failed. */
  #isBehind = false;
  #isTableRefused = false;

  /**
   * `report` limits the rate of each kind of report. `onOutcome` gets true after each statement
   * that the database has answered, and false when the copies fall behind.
   */
  constructor(
    context: KitContext,
    database: Database,
    stop: AbortSignal,
    report: (kind: string, error: unknown, key?: string) => void,
    onOutcome: (isCopied: boolean) => void,
  ) {
    this.waits = new DatabaseWaits(context);
    this.#onOutcome = onOutcome;
    this.#context = context;
    this.#database = database;
    this.#stop = stop;
    this.#report = report;
  }

  /** Number of runs whose last commits the database has failed to store. */
  get uncopied(): number {
    const late = [...(this.#isBehind ? this.#sent : []), ...this.#queued.values()].filter(
      ({ commit }) => commit !== null && (this.#isBehind || commit.parts === null),
    );
    return new Set([...late.map(keyOf), ...this.#refused]).size;
  }

  /**
   * The last promise given to `awaited`, or null while the copies are behind. WriteBatcher waits
   * for it, so that the next writes of these runs can share a commit.
   */
  get pending(): Promise<unknown> | null {
    if (this.#isBehind || this.#lastAwaited === null) return null;
    return within(this.#context.environment, WAIT_MS, this.#lastAwaited);
  }

  /** Notes that a run has its commit in the cluster, and waits only for this result of `change`. */
  awaited(copied: Promise<boolean>): Promise<boolean> {
    return (this.#lastAwaited = copied);
  }

  /**
   * Queues a change, and resolves when the run may continue. True: the database has stored the
   * given `parts`. False: anything else, for example that the journal was copied whole, or that the
   * copies are behind. Never rejects.
   */
  change(name: RunName, { commit, dropped = [], taken = [] }: CopyRequest): Promise<boolean> {
    const key = keyOf(name);
    const found = this.#queued.get(key) ?? newWrite(name);
    // A write in the backlog has resolved its promise already, so this caller needs a new promise.
    const write = this.#arrivals.has(key) ? found : { ...found, copied: Promise.withResolvers<boolean>() };
    const before = write.commit;
    if (commit !== undefined) {
      const { stamp, parts } = commit;
      const earlier = before?.stamp.copy === stamp.copy ? before : null;
      const isWhole = this.#refused.delete(key) || this.#isBehind || earlier?.parts === null;
      if (isWhole || parts === undefined) write.commit = { stamp, parts: null };
      else write.commit = earlier ? { ...earlier, stamp, parts: new Map([...earlier.parts, ...parts]) } : commit;
    } else if (dropped.length > 0) {
      this.#refused.delete(key);
      if (before !== null && dropped.includes(before.stamp.copy)) write.commit = null;
    }
    const hasRoom = !this.#isTableRefused && this.#queued.size < MAX_QUEUED;
    if (!hasRoom && write.commit !== null && dropped.includes(write.commit.stamp.copy)) write.commit = null;
    if (hasRoom) for (const copy of dropped) write.dropped.add(copy);
    if (hasRoom) for (const id of taken) write.taken.add(id);
    if (write.commit === null && write.dropped.size + write.taken.size === 0) {
      this.#queued.delete(key);
      this.#arrivals.delete(key);
      write.copied.resolve(false);
    } else {
      this.#queued.set(key, write);
      if (!this.#isBehind) this.#arrivals.add(key);
    }
    if (!this.#isWriting) void inBackground(() => this.#writeUntilDone());
    return this.#isBehind ? Promise.resolve(false) : write.copied.promise;
  }

  /** Makes a change, and resolves like `mayAct`. */
  store(name: RunName, request: CopyRequest, stop: AbortSignal): Promise<boolean> {
    return this.mayAct(name, request.commit?.stamp, this.change(name, request), stop);
  }

  /**
   * Resolves with true when a run may act on its commit with this stamp. `changed`: the result of
   * `change`. False if `stop` aborts before the database has the commit.
   */
  mayAct(
    name: RunName,
    stamp: VersionStamp | undefined,
    changed: Promise<boolean>,
    stop: AbortSignal,
  ): Promise<boolean> {
    const copied = changed.then((hasParts) => hasParts || stamp === undefined || this.#afterBacklog(name, stamp, stop));
    return this.waits.until(name, copied, stop);
  }

  async #afterBacklog(name: RunName, stamp: VersionStamp, stop: AbortSignal): Promise<boolean> {
    const key = keyOf(name);
    const hasCommit = ({ flow, id, commit }: PendingWrite): boolean =>
      commit !== null && id === name.id && flow === name.flow;
    const isPending = (): boolean => (this.#queued.get(key)?.commit ?? null) !== null || this.#sent.some(hasCommit);
    while (isPending() || this.#refused.has(key) || this.#lost.delete(key)) {
      if (stop.aborted) return false;
      if (isPending()) await (this.#nextStatement ??= Promise.withResolvers()).promise;
      else {
        await pause(this.#context.environment, BACKOFF.maxMs, stop);
        if (!stop.aborted) await this.change(name, { commit: { stamp } });
      }
    }
    return true;
  }

  /** Reports that the service cannot use the table. */
  refuseTable(cause: unknown): void {
    const message =
      `cannot use the table kit_journals: ${storedMessage(cause)}. Runs wait for it. ` +
      'Apply the statements of `kvorum kit tables` and grant access to the table';
    this.#report('table', new KvorumError('ERR_CONFIG', message, { cause }));
  }

  async #writeUntilDone(): Promise<void> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment, BACKOFF);
    this.#isWriting = true;
    // Runs that shared a commit of the cluster call `change` in this tick, and share a statement.
    await new Promise<void>((resolve) => process.nextTick(resolve));
    while (this.#queued.size > 0 && !this.#stop.aborted) {
      const sent = (this.#sent = this.#take());
      let outcome = null as Outcome | null;
      const writing = this.#write(sent).then(
        (each) => (outcome = each),
        (error: unknown) => this.#failed(error),
      );
      await within(environment, TIMEOUT_MS, writing);
      this.#sent = [];
      this.#nextStatement?.resolve();
      this.#nextStatement = null;
      if (outcome !== null) {
        this.#isBehind = this.#isTableRefused = false;
        for (const write of sent) this.#settle(write, outcome);
        this.#onOutcome(true);
        backoff.reset();
        continue;
      }
      for (const { copied } of sent) copied.resolve(false);
      this.#keep(sent);
      await pause(environment, this.#isTableRefused ? REFUSED_MS : backoff.next(), this.#stop);
    }
    if (this.#stop.aborted) this.#fallBehind();
    this.#isWriting = false;
  }

  /** Lets the run of a written change continue. After a gap, copies its whole journal first. */
  #settle(write: PendingWrite, outcome: Outcome): void {
    const { commit, copied } = write;
    const hasParts = commit !== null && commit.parts !== null;
    if (outcome === 'written' || !hasParts) return copied.resolve(hasParts);
    if (outcome === 'refused row') return copied.resolve(false);
    // A later change of the run may have replaced or deleted the copy.
    const next = this.#queued.get(keyOf(write));
    if (next?.dropped.has(commit.stamp.copy) === true) return copied.resolve(false);
    void this.change(write, { commit: { stamp: next?.commit?.stamp ?? commit.stamp } }).then(() =>
      copied.resolve(false),
    );
  }

  /** Takes the new changes first, and then a part of the backlog. */
  #take(): readonly PendingWrite[] {
    const taken: PendingWrite[] = [];
    let [length, wholes] = [0, 0];
    const takeFrom = (keys: Iterable<string>, maxWholes: number): void => {
      for (const key of keys) {
        if (taken.length === MAX_RUNS || length > MAX_LENGTH || wholes >= maxWholes) return;
        const write = this.#queued.get(key)!;
        this.#queued.delete(key);
        this.#arrivals.delete(key);
        taken.push(write);
        if (write.commit?.parts === null) wholes++;
        for (const value of write.commit?.parts?.values() ?? []) length += value.length;
      }
    };
    takeFrom(this.#arrivals.keys(), MAX_WHOLE_RUNS);
    takeFrom(this.#queued.keys(), this.#isBehind ? 1 : MAX_WHOLE_RUNS);
    return taken;
  }

  async #write(writes: readonly PendingWrite[]): Promise<Outcome> {
    const wholes = writes.filter(({ commit }) => commit?.parts === null);
    const read = wholes.length === 0 ? [] : await inParallel(wholes, (write) => this.#read(write));
    const changes = writes.flatMap((write): CopyChange | [] => {
      const { flow, id, commit, dropped, taken } = write;
      const written = commit && (commit.parts ? { ...commit, parts: commit.parts } : read[wholes.indexOf(write)]!);
      if (written === 'lost') {
        this.#lost.add(keyOf(write));
        return [];
      }
      // The cluster uses the copy that was to be deleted, so a restore has taken the run back. Keep
      // the copy, and do not mark the messages as taken: the run needs them again.
      if (written !== null && dropped.has(written.stamp.copy)) return { flow, id, written, dropped: [], taken: [] };
      return { flow, id, written, dropped: [...dropped], taken: [...taken] };
    });
    return await this.#store(changes);
  }

  /**
   * Reads the whole journal from the cluster. Resolves with null if the run has ended meanwhile,
   * and with `lost` if a restore has lost the commit. The existing copy is then the newest state of
   * the run, and must stay as it is.
   */
  async #read({ flow, id, commit }: PendingWrite): Promise<CopyChange['written'] | 'lost'> {
    const { client, keys } = this.#context;
    const whole = await readWhole(this.#context, { flow, id });
    // No journal: an ended run has left a result, whereas a restore deletes all results.
    if (whole === null) return (await client.get(keys.finished(flow, id))) === null ? 'lost' : null;
    return whole.stamp.number < commit!.stamp.number ? 'lost' : whole;
  }

  async #store(changes: readonly CopyChange[]): Promise<Outcome> {
    const { environment, service } = this.#context;
    const store = (sql: Sql): Promise<boolean> =>
      changeCopies(this.#database, sql, service, changes, Math.floor(environment.wallNow()));
    try {
      const isWhole = await withLockTimeout(this.#database, this.#isBehind ? LOCK_TIMEOUT_MS : undefined, store);
      return isWhole ? 'written' : 'gap';
    } catch (error) {
      if (refusalOf(error) !== 'row') throw error;
      // One bad value fails the whole statement. Store the runs one by one to find it.
      if (changes.length > 1) {
        const outcomes: Outcome[] = [];
        for (const change of changes) outcomes.push(await this.#store([change]));
        return outcomes.includes('gap') ? 'gap' : 'refused row';
      }
      const key = keyOf(changes[0]!);
      const next = this.#queued.get(key);
      if (next === undefined) this.#refused.add(key);
      else next.commit &&= { ...next.commit, parts: null };
      this.#report('row', error, changes[0]!.id);
      return 'refused row';
    }
  }

  #failed(error: unknown): void {
    this.#isTableRefused = refusalOf(error) === 'table';
    // Other parts of the service report an outage.
    const isOutage = this.#database.isUnavailable(error) || (KvorumError.is(error) && isTransient(error));
    if (this.#isTableRefused) this.refuseTable(error);
    else if (!isOutage) this.#report('write', error);
  }

  /** Returns the writes of a failed statement to the queue, or merges them into newer writes. */
  #keep(failed: readonly PendingWrite[]): void {
    for (const write of failed) {
      const next = this.#queued.get(keyOf(write));
      if (next === undefined) {
        this.#queued.set(keyOf(write), { ...write, copied: Promise.withResolvers() });
        continue;
      }
      for (const copy of write.dropped) next.dropped.add(copy);
      for (const id of write.taken) next.taken.add(id);
      if (write.commit !== null && !next.dropped.has(write.commit.stamp.copy)) next.commit ??= write.commit;
    }
    this.#fallBehind();
  }

  /**
   * Ends the waits for single changes. Frees the queued values: those journals are copied whole.
   */
  #fallBehind(): void {
    this.#isBehind = true;
    this.#arrivals.clear();
    for (const { copied } of this.#sent) copied.resolve(false);
    for (const write of this.#queued.values()) {
      write.commit &&= { ...write.commit, parts: null };
      write.copied.resolve(false);
    }
    this.#onOutcome(false);
  }
}

function newWrite({ flow, id }: RunName): PendingWrite {
  return { flow, id, commit: null, dropped: new Set(), taken: new Set(), copied: Promise.withResolvers() };
}

function keyOf({ flow, id }: RunName): string {
  return joined(flow, id);
}
