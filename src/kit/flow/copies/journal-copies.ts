/**
 * JournalCopies keeps a copy of each begun journal in the database. An owner acts only
 * when the cluster and the database have its commit. So the copies know each decision that has had
 * an effect.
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
import { storedMessage } from '../stored-error.ts';
import { changeCopies } from './copies-table.ts';
import type { CopyChange } from './copies-table.ts';
import type { CopiedCommit, Parts, Stamp } from './stamp.ts';
import { readWhole } from './whole-copy.ts';

export interface CopyRequest {
  /**
   * The commit to copy. Without `parts`, the whole journal is read from the cluster, and nothing
   * changes if a restore has taken the commit meanwhile.
   */
  readonly commit?: CopiedCommit | { readonly stamp: Stamp; readonly parts?: undefined };
  /** See `CopyChange`. */
  readonly dropped?: readonly string[];
  readonly taken?: readonly string[];
}

/** Changes to the copies of one id that the database does not have yet. */
interface Lack extends RunName {
  /** Null if there is nothing to write. `parts` is null for the whole journal. */
  commit: (Omit<CopiedCommit, 'parts'> & { readonly parts: Parts | null }) | null;
  readonly dropped: Set<string>;
  readonly taken: Set<string>;
  /** See `change`. */
  readonly copied: PromiseWithResolvers<boolean>;
}

/** `gap`: a copy lacks the commit before the new one, so the database has lost it. */
type Outcome = 'written' | 'gap' | 'refused row';

/** Runs of one statement, and the size of its values in characters. One run may exceed that. */
const MAX_RUNS = 500;
const MAX_LENGTH = 4 * 1024 * 1024;
/** Runs of one statement while the copies are behind. Each may have 1 MiB. */
const MAX_LATE_RUNS = 64;
/** Ended runs that are remembered while the copies are behind. The cleaner finds the others. */
const MAX_LACKS = 100_000;
/** Like `MAX_LATE_RUNS`, for the backlog in a statement for which runs wait. */
const MAX_ADDED_RUNS = 8;
/** Time for which a run waits for its change. */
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
  readonly #onOutcome: (isCopied: boolean) => void;
  /** By flow and id, the oldest first. */
  readonly #lacks = new Map<string, Lack>();
  /** Keys of the lacks for which runs may wait → time of their arrival. The others are backlog. */
  readonly #arrivals = new Map<string, number>();
  /** Lacks of the statement that is under way. */
  #sent: readonly Lack[] = [];
  /** Ids whose last change the database has refused. Their next change is the whole journal. */
  readonly #refused = new Set<string>();
  #lastAwaited: Promise<boolean> | null = null;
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
    onOutcome: (isCopied: boolean) => void,
  ) {
    this.#onOutcome = onOutcome;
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

  /** Resolves when the last run that has its commit also has its copy. Null if none has to wait. */
  get pending(): Promise<unknown> | null {
    return this.#isBehind ? null : this.#lastAwaited;
  }

  /** A run has its commit, and waits only for this result of `change`. */
  awaited(copied: Promise<boolean>): Promise<boolean> {
    return (this.#lastAwaited = copied);
  }

  /**
   * Resolves when the database has the change, or is too late for it: with true if it has got the
   * given parts, and not the journal as the cluster had it. Never rejects.
   */
  change(name: RunName, { commit, dropped = [], taken = [] }: CopyRequest): Promise<boolean> {
    const key = keyOf(name);
    const found = this.#lacks.get(key) ?? newLack(name);
    // The backlog has let its runs go on.
    const lack = this.#arrivals.has(key) ? found : { ...found, copied: Promise.withResolvers<boolean>() };
    const before = lack.commit;
    if (commit !== undefined) {
      const { stamp, parts } = commit;
      const earlier = before?.stamp.copy === stamp.copy ? before : null;
      const isWhole = this.#refused.delete(key) || this.#isBehind || earlier?.parts === null;
      if (isWhole || parts === undefined) lack.commit = { stamp, parts: null };
      else lack.commit = earlier ? { ...earlier, stamp, parts: new Map([...earlier.parts, ...parts]) } : commit;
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
      this.#arrivals.delete(key);
      lack.copied.resolve(false);
    } else {
      this.#lacks.set(key, lack);
      if (!this.#isBehind && !this.#arrivals.has(key)) this.#arrivals.set(key, this.#context.environment.now());
    }
    if (!this.#isWriting) void this.#writeUntilDone();
    return this.#isBehind ? Promise.resolve(false) : lack.copied.promise;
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
      const [since = environment.now()] = this.#arrivals.values();
      const sent = (this.#sent = this.#take());
      let outcome = null as Outcome | null;
      const cancel = environment.after(Math.max(0, since + WAIT_MS - environment.now()), () => this.#fallBehind());
      const writing = this.#write(sent).then(
        (each) => (outcome = each),
        (error: unknown) => this.#failed(error),
      );
      await within(environment, TIMEOUT_MS, writing);
      cancel();
      this.#sent = [];
      if (outcome !== null) {
        this.#isBehind = this.#isTableRefused = false;
        for (const lack of sent) this.#settle(lack, outcome);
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

  #settle(lack: Lack, outcome: Outcome): void {
    const { commit, copied } = lack;
    const hasParts = commit !== null && commit.parts !== null;
    if (outcome === 'written' || !hasParts) return copied.resolve(hasParts);
    if (outcome === 'refused row') return copied.resolve(false);
    // A later change of the run may have replaced or deleted the copy.
    const next = this.#lacks.get(keyOf(lack));
    if (next?.dropped.has(commit.stamp.copy) === true) return copied.resolve(false);
    void this.change(lack, { commit: { stamp: next?.commit?.stamp ?? commit.stamp } }).then(() =>
      copied.resolve(false),
    );
  }

  /** Takes the new changes first, and then a part of the backlog. */
  #take(): readonly Lack[] {
    const taken: Lack[] = [];
    let [length, wholes] = [0, 0];
    const takeFrom = (keys: Iterable<string>, maxWholes: number): void => {
      for (const key of keys) {
        if (taken.length === MAX_RUNS || length > MAX_LENGTH || wholes >= maxWholes) return;
        const lack = this.#lacks.get(key)!;
        this.#lacks.delete(key);
        this.#arrivals.delete(key);
        taken.push(lack);
        if (lack.commit?.parts === null) wholes++;
        for (const value of lack.commit?.parts?.values() ?? []) length += value.length;
      }
    };
    takeFrom(this.#arrivals.keys(), MAX_LATE_RUNS);
    takeFrom(this.#lacks.keys(), this.#isBehind ? 1 : taken.length > 0 ? MAX_ADDED_RUNS : MAX_LATE_RUNS);
    return taken;
  }

  async #write(lacks: readonly Lack[]): Promise<Outcome> {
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
    return await this.#store(changes);
  }

  /**
   * Resolves with null if the run has ended meanwhile. `lost`: a restore has taken the commit, so
   * the old copy is the newest state of the run.
   */
  async #read({ flow, id, commit }: Lack): Promise<CopyChange['written'] | 'lost'> {
    const { client, keys } = this.#context;
    const whole = await readWhole(this.#context, { flow, id });
    // A restore deletes all results.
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
      if (changes.length > 1) {
        const outcomes: Outcome[] = [];
        for (const change of changes) outcomes.push(await this.#store([change]));
        return outcomes.includes('gap') ? 'gap' : 'refused row';
      }
      const key = keyOf(changes[0]!);
      const next = this.#lacks.get(key);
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
    this.#arrivals.clear();
    for (const { copied } of this.#sent) copied.resolve(false);
    for (const lack of this.#lacks.values()) {
      lack.commit &&= { ...lack.commit, parts: null };
      lack.copied.resolve(false);
    }
    this.#onOutcome(false);
  }
}

function newLack({ flow, id }: RunName): Lack {
  return { flow, id, commit: null, dropped: new Set(), taken: new Set(), copied: Promise.withResolvers() };
}

function keyOf({ flow, id }: RunName): string {
  return joined(flow, id);
}
