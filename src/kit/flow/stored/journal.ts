/**
 * Journal is the stored state of one run, as its owner has it in memory. A replay reads from it
 * what the run has done, so that no finished step is executed again.
 *
 * In the cluster, a run is a group of keys with one prefix, and the rest of a key is a "part". An
 * order that was charged and has an unread message may have these parts:
 *
 * - the empty part: the record, with the input and a failure, if any (`RunRecord`)
 * - `s/charge`: an entry, here with the result of the step `charge` (`JournalEntry`)
 * - `m/ID`: the message, until a wait takes it
 * - `n`: the version stamp, by which the journal is compared with its copy (version-stamp.ts)
 *
 * A change takes effect in memory at once, and becomes a pending write. `write` turns the pending
 * writes into the operations of a commit, which JournalWriter sends. A taken message is deleted no
 * earlier than the result that contains it is stored, so a crash cannot lose the message.
 */
import { del, delPrefix, put } from '../../../client/index.ts';
import type { Client, Entry, ListOptions, Operation } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { inParallel } from '../../in-parallel.ts';
import type { LocalRead } from '../../read-floor.ts';
import {
  BARRIER_PART,
  BARRIER_TEXT,
  bytesOfList,
  CallKeys,
  CHILDREN_PART,
  END_PART,
  SIGNAL_PART,
} from './child-keys.ts';
import { mergeWrites } from '../../calls/step-scope.ts';
import { isCopied, KEPT_STAMP_MS, nextStamp, parseStamp, STAMP_PART, stampText } from './version-stamp.ts';
import type { CopiedCommit, VersionStamp } from './version-stamp.ts';
import type { RunRepair } from './run-description.ts';
import { parseEntry, textWithNext } from './journal-entry.ts';
import { bytesOf, MAX_RUN_BYTES } from './records.ts';
import type { RunStop } from '../stop/run-stop.ts';
import { haltOf, STOP_BARRIER_PART, STOP_BARRIER_TEXT, stopFields, withoutStop } from '../stop/stored-stop.ts';
import type { RunHalt } from '../stop/stored-stop.ts';
import { needsStopBarrier } from './stop-barrier.ts';
import type { EffectEntry, JournalEntry, StepEntry } from './journal-entry.ts';
import type {
  ChildOutcome,
  FinishedRun,
  InputFields,
  ParentLink,
  RunDecisions,
  RunRecord,
  RunWrite,
  StoredMessage,
} from './records.ts';
import { LABELS_PART, type RunLabels } from './run-labels.ts';
import type { ExportedRun } from './run-export.ts';
import type { StoredError } from './stored-error.ts';

/** Outcomes of children that are listed at a time. */
const OUTCOMES_PAGE = 1000;

export interface Message extends StoredMessage {
  readonly id: string;
  /** Revision at which the message has arrived. */
  readonly revision: number;
  /** True if the message has a TTL: an older version has sent it before the run started. */
  readonly isEarly: boolean;
}

type WriteFields = Pick<EffectEntry, 'write' | 'undoWrite' | 'dueUndoHashes'>;

/** Operations of one commit, and the function to call after it. */
export interface JournalWrite {
  readonly operations: readonly Operation[];
  /** False if another commit has to follow. */
  readonly isComplete: boolean;
  /** Parts of the commit that go into the copy of the journal. Null for none. */
  readonly copied: CopiedCommit | null;
  /**
   * The copy may be written in parallel with the commit, which only adds results of successful
   * steps. If the commit fails, the copy has true results on which the run has not acted. An
   * earlier commit has kept the stamp, so the next owner finds `needsNewCopy`: it puts these
   * results back, or begins another copy.
   */
  readonly mayCopyBeside: boolean;
  written(): void;
}

/** Number of entries that one commit writes, and of messages that it deletes. */
const MAX_ENTRIES = 50;
/** Size of the results that one commit writes, in characters. */
const MAX_BATCH = 2 * 1024 * 1024;
/** Number of taken messages that a run passes on to the next one. */
const MAX_TAKEN = 1000;
/** Size of the field `next` without its names. */
const NEXT_BYTES = 12;

export class Journal {
  readonly entries = new Map<string, JournalEntry>();
  /** Revision at which the run was started. */
  readonly createRevision: number;
  /**
   * Time of the newest result in milliseconds since 1970, or of the start. Null if an older version
   * has stored a result without a time.
   */
  progressAt: number | null;
  /**
   * Number of owners in a row that were lost after they had begun a repetition. See lost-owners.ts.
   */
  losses = 0;
  decisions: RunDecisions = {};
  /** Record of a child that has decided its end. See child-end.ts. */
  end: FinishedRun | null = null;
  labels: RunLabels | null = null;
  /** Ids of the calls whose last child may have ended when the journal was read. */
  readonly signals = new Set<string>();
  /** Name of a call of `run.children` → outcomes that a replay needs. See `readOutcomes`. */
  readonly outcomes = new Map<string, readonly ChildOutcome[]>();
  /** Memory of the lists and outcomes of children. They do not count for the limit of a run. */
  childBytes = 0;
  /** Version stamp, for the comparison with its copy. Null until a commit is copied. */
  stamp: VersionStamp | null = null;
  /** When the journal was read, it had keys newer than its stamp. So its copy may lack them. */
  needsNewCopy = false;
  /**
   * This owner has written the stamp. Only then may it keep the stamp: its rows in the copy need a
   * larger number than the late rows of an earlier owner.
   */
  #isOwnStamp = false;
  /** A commit has kept the present stamp. */
  #hasKeptStamp = false;
  /** One part of the last copied commit, for `CopiedCommit.after`. */
  #lastCopied = '';
  /** Keys below `key` of the entries that no commit has had yet. */
  readonly #added = new Set<string>();
  /**
   * Key → value that another run has written to the cluster. The next copied commit includes it.
   */
  readonly #uncopied = new Map<string, object>();
  /** See `BARRIER_PART`. */
  #hasBarrier = false;
  #hasStopBarrier = false;
  /** Beginning of the last idempotency key. The next key mostly has it, too. */
  lastKeyPrefix: { readonly stepRun: string; readonly prefix: string } | null = null;
  /** The stored number of lost owners includes this owner: see `countOwner`. */
  #isCounted = false;
  /** Key of the record. */
  readonly key: string;
  #record: RunRecord;
  /** Pending writes: key → value that the cluster does not have yet. */
  readonly #unwritten = new Map<string, string>();
  #messages: Message[] = [];
  readonly #taken: Set<string>;
  /** Keys that the next commit deletes: messages that were taken, `#lossesKey`, and requests. */
  readonly #consumed = new Set<string>();
  #bytes = 0;
  /** Name of an entry → its size. */
  readonly #sizes = new Map<string, number>();
  /** Name of a step → size of its result, which is not in its entry yet. */
  readonly #reserved = new Map<string, number>();
  /**
   * Name of a step → its fields `write` and `undoWrite`, which `set` adds to each version of its
   * entry. Null until a step writes.
   */
  #writes: Map<string, WriteFields> | null = null;
  #lastOrder = 0;
  #awaited: Set<string> | null = null;
  #lastStarted = 0;
  /** The newest result, and its JSON text without `next`. */
  #newest: { readonly name: string; readonly text: string } | null = null;

  private constructor({ key, value, createRevision }: Pick<Entry, 'key' | 'value' | 'createRevision'>) {
    this.key = key;
    this.createRevision = createRevision;
    this.#record = JSON.parse(value) as RunRecord;
    this.#taken = new Set(this.#record.taken);
    this.progressAt = this.#record.at ?? null;
  }

  /**
   * Reads a run. `key`: key of its record. Resolves with null if the run does not exist, and with
   * the revision of the read. `known`: its messages, which are then not read. `options` apply only
   * without `known`.
   */
  static async read(
    client: Client,
    key: string,
    known?: readonly Message[],
    options: LocalRead = {},
  ): Promise<{ journal: Journal | null; revision: number }> {
    const end = key + CHILDREN_PART;
    const { revision, entries } = await (known
      ? readAroundMessages(client, key)
      : readAll(client, { start: key, end }, options));
    const record = entries.find((entry) => entry.key === key);
    if (record === undefined) return { journal: null, revision };
    const journal = new Journal(record);
    journal.#bytes = bytesOf(record.value);
    const steps = `${key}s/`;
    for (const entry of entries) if (entry.key.startsWith(steps)) journal.#load(entry.key.slice(steps.length), entry);
    journal.losses = Number(entries.find((entry) => entry.key === journal.#lossesKey)?.value ?? 0);
    const decided = entries.find((entry) => entry.key === decisionsKey(key));
    if (decided !== undefined) journal.decisions = JSON.parse(decided.value) as RunDecisions;
    journal.#takeMessages(entries, known);
    for (const entry of entries) journal.#loadPart(entry.key.slice(key.length), entry.value);
    const stamp = entries.find((entry) => entry.key === key + STAMP_PART);
    journal.stamp = stamp === undefined ? null : parseStamp(stamp.value);
    const copied = entries.filter((entry) => isCopied(entry.key.slice(key.length)));
    journal.needsNewCopy =
      stamp === undefined ? copied.length > 1 : copied.some(({ modRevision }) => modRevision > stamp.modRevision);
    journal.#lastCopied = copied.find((entry) => entry.modRevision === stamp?.modRevision)?.key.slice(key.length) ?? '';
    return { journal, revision };
  }

  /** Makes the record and the entries of a copy. `parts`: key below `key` → value. */
  static ofCopy(key: string, parts: ReadonlyMap<string, string>): Journal {
    const journal = new Journal({ key, value: parts.get('')!, createRevision: 0 });
    for (const [part, value] of parts) if (part.startsWith('s/')) journal.#load(part.slice(2), { value });
    return journal;
  }

  /** Reads the outcomes of `run.children` that the function has got. No entry has room for them. */
  async readOutcomes(client: Client): Promise<void> {
    for (const [name, { children, order }] of this.entries) {
      if (children === undefined || children.isSingle === true || order === undefined) continue;
      const outcomes = await readOutcomes(client, new CallKeys(this.key, children.call));
      this.outcomes.set(name, outcomes);
      this.childBytes += bytesOfList(outcomes);
    }
  }

  /** Makes the journal of an exported run, without the reason why it is held or stuck. */
  static of(key: string, { record: exported, entries, decisions, outcomes = {} }: ExportedRun): Journal {
    const journal = new Journal({ key, value: JSON.stringify(withoutStop(exported)), createRevision: 0 });
    for (const [name, entry] of Object.entries(entries)) journal.#load(name, { value: JSON.stringify(entry) });
    journal.decisions = decisions;
    for (const [name, each] of Object.entries(outcomes)) journal.outcomes.set(name, each);
    return journal;
  }

  get record(): RunRecord {
    return this.#record;
  }

  /** Null unless the run needs help. */
  get halt(): RunHalt | null {
    return haltOf(this.#record);
  }

  /** Returns the entry of a `run.step` or `run.tx`. */
  step(name: string): StepEntry | undefined {
    const entry = this.entries.get(name);
    return entry?.type === 'step' || entry?.type === 'tx' ? entry : undefined;
  }

  /** Returns the entry of a call that can have an undo. */
  effect(name: string): EffectEntry | undefined {
    const entry = this.entries.get(name);
    return entry?.type === 'child' ? entry : this.step(name);
  }

  /** The run waits for other code, or an operator. False if it has this stop already. */
  stop(stop: RunStop): boolean {
    const fields = stopFields(stop);
    if (this.#record.stopHash === fields.stopHash && this.#record.stuck === fields.stuck) return false;
    this.#change(fields);
    return true;
  }

  /** The run is neither held nor stuck any more. */
  resume(): void {
    if (this.#record.stuck === undefined && !this.#hasStopBarrier) return;
    this.#record = withoutStop(this.#record);
    this.#change({});
  }

  fail(failure: StoredError): void {
    this.#change({ failure, hasUndoStarts: true });
  }

  cancel(failure: StoredError): void {
    this.#change({ failure, hasUndoStarts: true, isCancelled: true });
  }

  releaseUndos(): void {
    this.#change({ areUndosReleased: true });
  }

  /** The run stays with this version of its flow. */
  bindVersion(flowVersion: number): void {
    this.#change({ flowVersion });
  }

  setInput(fields: InputFields): void {
    this.#change(fields);
  }

  startClock(clockAt: number): void {
    this.#change({ clockAt });
  }

  /** The run becomes a child. */
  setParent(parent: ParentLink): void {
    this.#change({ parent });
    this.addChildBarrier();
  }

  setRepairs(repairs: readonly RunRepair[]): void {
    this.#change({ repairs });
  }

  /** Writes of `service.transact` that the record and the entries have. */
  get writes(): readonly RunWrite[] {
    const { lastWrite } = this.#record;
    const writes = lastWrite === undefined ? [] : [lastWrite];
    for (const step of this.#writes?.keys() ?? []) {
      const { write, undoWrite } = this.entries.get(step) ?? {};
      if (write !== undefined) writes.push({ ...write, step });
      if (undoWrite !== undefined) writes.push({ ...undoWrite, step, isUndo: true });
    }
    return writes;
  }

  /** The field for the next round, or for the record of the end. Empty without a write. */
  get carriedWrite(): Pick<RunRecord, 'lastWrite'> {
    const [last] = this.writes.toSorted((a, b) => b.revision - a.revision);
    return last === undefined ? {} : { lastWrite: { ...last, onceHashes: undefined, isCarried: true } };
  }

  /** An entry with a write has changes that the cluster lacks. */
  get hasUnsavedWrite(): boolean {
    return [...(this.#writes?.keys() ?? [])].some((name) => this.#unwritten.has(`${this.key}s/${name}`));
  }

  /** Adds a write to those of its step, unless they are lost: only a repair may replace these. */
  addWrite(write: RunWrite): void {
    const earlier = this.#writes?.get(write.step)?.[write.isUndo === true ? 'undoWrite' : 'write'];
    const { step, isUndo, onceHashes = [] } = write;
    const due = isUndo === true ? this.#writes?.get(step)?.dueUndoHashes : undefined;
    if (due !== undefined)
      this.#changeWrites(step, { dueUndoHashes: due.filter((hash) => !onceHashes.includes(hash)) });
    if (earlier === undefined) this.setWrite(write);
    else if (earlier.isLost !== true)
      this.setWrite({ ...mergeWrites(earlier, write), step, ...(isUndo && { isUndo }) });
  }

  setWrite(placed: RunWrite): void {
    const { step, isUndo, isCarried, ...write } = placed;
    if (isCarried === true) this.#change({ lastWrite: placed });
    else this.#changeWrites(step, isUndo === true ? { undoWrite: write } : { write });
  }

  /** The undo has to make its lost transactions again. */
  forgetUndoWrite(step: string): void {
    const { dueUndoHashes = [], undoWrite } = this.#writes!.get(step)!;
    const due = new Set([...dueUndoHashes, ...undoWrite!.onceHashes!]);
    this.#changeWrites(step, { undoWrite: undefined, dueUndoHashes: [...due] });
  }

  #changeWrites(step: string, fields: WriteFields): void {
    this.#writes ??= new Map();
    this.#writes.set(step, { ...this.#writes.get(step), ...fields });
    const entry = this.entries.get(step);
    if (entry !== undefined) this.set(step, entry);
  }

  #change(fields: Partial<RunRecord>): void {
    this.#record = { ...this.#record, ...fields };
    const barrier = this.key + STOP_BARRIER_PART;
    // A mismatch may replace a stop that still applies, so the barrier stays.
    const needsBarrier =
      (this.#hasStopBarrier && this.#record.stuck !== undefined) || needsStopBarrier(this.#record, this.entries);
    if (needsBarrier !== this.#hasStopBarrier) this.put([[barrier, needsBarrier ? STOP_BARRIER_TEXT : null]]);
    this.#hasStopBarrier = needsBarrier;
    this.#unwritten.set(this.key, JSON.stringify(this.#record));
  }

  /** Size of the input and the results. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Key with the number of lost owners. */
  get #lossesKey(): string {
    return `${this.key}losses`;
  }

  /**
   * Returns the operation that counts this owner as lost in advance, since a crashed owner cannot
   * count itself. `survived` and `handedOver` take that back.
   */
  countOwner(): Operation {
    this.#isCounted = true;
    return put(this.#lossesKey, String(this.losses + 1));
  }

  /** The process has outlived an attempt, so the next commit resets the number of lost owners. */
  survived(): void {
    if (this.losses === 0 && !this.#isCounted) return;
    this.losses = 0;
    this.#isCounted = false;
    this.#unwritten.delete(this.#lossesKey);
    this.#consumed.add(this.#lossesKey);
  }

  /** This owner stops in an orderly way, so it is not lost. Part of the next commit. */
  handedOver(): void {
    if (!this.#isCounted) return;
    this.#isCounted = false;
    if (this.losses === 0) this.#consumed.add(this.#lossesKey);
    else this.#unwritten.set(this.#lossesKey, String(this.losses));
  }

  /** The run is a parent or a child. The next commit writes `BARRIER_PART`. */
  addChildBarrier(): void {
    if (!this.#hasBarrier) this.#unwritten.set(this.key + BARRIER_PART, BARRIER_TEXT);
    this.#hasBarrier = true;
  }

  /** Writes keys no later than the entry `name`, which was just set. */
  putBefore(name: string, puts: readonly (readonly [key: string, value: string])[]): void {
    const key = `${this.key}s/${name}`;
    const entry = this.#unwritten.get(key)!;
    this.#unwritten.delete(key);
    for (const [each, value] of [...puts, [key, entry]]) this.#unwritten.set(each, value);
  }

  /** Writes further keys with the next commit, such as those of children. Null deletes a key. */
  put(values: Iterable<readonly [key: string, value: string | null]>): void {
    for (const [key, value] of values) {
      if (value === null) {
        this.#unwritten.delete(key);
        this.#consumed.add(key);
      } else {
        this.#consumed.delete(key);
        this.#unwritten.set(key, value);
      }
    }
  }

  /** Adds a key that another run has written to the copy of the next commit. */
  copy(key: string, value: object): void {
    this.#uncopied.set(key, value);
  }

  /** Returns the operation that stamps the next commit. `first`: see `nextStamp`. */
  restamp(now: number, first: RunRecord | null): Operation {
    this.#isOwnStamp = true;
    this.#hasKeptStamp = false;
    this.stamp = nextStamp(this.stamp, Math.max(now, this.progressAt ?? 0), first);
    return put(this.key + STAMP_PART, stampText(this.stamp));
  }

  /** Deletes a key with the commit that has all changes so far. */
  consume(key: string): void {
    this.#consumed.add(key);
  }

  /** Pending writes: key → value. */
  get unwritten(): ReadonlyMap<string, string> {
    return this.#unwritten;
  }

  get hasUnwritten(): boolean {
    return this.#unwritten.size > 0 || this.#consumed.size > 0;
  }

  /** Ids of the messages that the flow has got, in their order. */
  get messageIds(): readonly string[] {
    return [...this.entries.values()]
      .filter(({ message }) => message !== undefined)
      .toSorted((a, b) => a.order! - b.order!)
      .map(({ message }) => message!);
  }

  /**
   * Returns the last step that has failed with this error, or with one of its causes. Null if the
   * error comes from the flow itself.
   */
  failedStep(failure: StoredError): string | null {
    const messages = new Set<string>();
    for (let each: StoredError | undefined = failure; each !== undefined; each = each.cause) messages.add(each.message);
    const [last] = [...this.entries]
      .filter(([, { type, error }]) => type !== 'message' && error !== undefined)
      .filter(([, { error }]) => messages.has(error!.message))
      .toSorted(([, a], [, b]) => (b.order ?? 0) - (a.order ?? 0));
    return last === undefined ? null : decodeURIComponent(last[0]);
  }

  /** A step has begun that only the field `next` of a result records: see `begins`. */
  get hasNamedStep(): boolean {
    return [...this.entries.values()].some(({ next = [] }) => next.some((step) => !this.entries.has(step)));
  }

  /** Order of the newest result; 0 without a result. */
  get lastOrder(): number {
    return this.#lastOrder;
  }

  /** Grows with each new entry and each new result. */
  get progress(): number {
    return this.entries.size + this.#lastOrder;
  }

  /**
   * Forgets `isAwaited` and `waitsForReplay` if the run has moved since they were last written. An
   * older release has done that, perhaps with code that lacks the call.
   */
  checkAwaited(): void {
    // The progress is lower after a crash between the commits of one write.
    if (this.awaited.some((name) => (this.entries.get(name)!.awaitedAt ?? -1) >= this.progress)) return;
    for (const name of this.#awaited ?? []) {
      const { isAwaited: _, awaitedAt: _at, ...entry } = this.entries.get(name)!;
      this.entries.set(name, entry);
      this.set(name, { ...entry, waitsForReplay: false });
    }
  }

  /** Names of the open calls with `isAwaited` or `waitsForReplay`. */
  get awaited(): readonly string[] {
    return this.#awaited === null ? [] : [...this.#awaited];
  }

  /** Updates `awaitedAt`, and returns the pending writes. A crash may follow the first commit. */
  #withAwaitedFirst(): readonly [key: string, value: string][] {
    const first = new Set<string>();
    // One entry stands for all, or each result would rewrite hundreds of parallel calls.
    for (const name of this.awaited.slice(0, 1)) {
      const entry = this.entries.get(name)!;
      if (entry.awaitedAt !== this.progress) this.set(name, { ...entry, awaitedAt: this.progress });
      // A new entry must not come before the result that it follows.
      if (!this.#added.has(`s/${name}`)) first.add(`${this.key}s/${name}`);
    }
    return [...this.#unwritten].toSorted(([a], [b]) => Number(first.has(b)) - Number(first.has(a)));
  }

  #noteAwaited(name: string, { isAwaited, waitsForReplay }: JournalEntry): void {
    if (isAwaited === true || waitsForReplay === true) (this.#awaited ??= new Set()).add(name);
    else this.#awaited?.delete(name);
  }

  nextOrder(): number {
    return ++this.#lastOrder;
  }

  nextStarted(): number {
    return ++this.#lastStarted;
  }

  /**
   * Takes room for the result of a step as soon as the step has succeeded, so that the result can
   * no longer be refused later. Throws ERR_TOO_LARGE.
   */
  reserve(name: string, bytes: number): void {
    this.#checkRoom(bytes);
    this.#reserved.set(name, bytes);
  }

  #checkRoom(bytes: number): void {
    let total = this.#bytes + bytes;
    for (const reserved of this.#reserved.values()) total += reserved;
    if (total <= MAX_RUN_BYTES) return;
    const message = 'the run has more than 1 MiB of input and results: continue with run.continueAsNew(state)';
    throw new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_RUN_BYTES } });
  }

  /**
   * Throws ERR_TOO_LARGE if the new result of a wait or child would exceed the limit of the run.
   */
  set(name: string, given: JournalEntry): void {
    const writes = this.#writes?.get(name);
    const before = this.entries.get(name);
    let entry = writes === undefined ? given : ({ ...given, ...writes } as EffectEntry);
    if (before?.waitsForReplay === true)
      entry = { ...entry, waitsForReplay: entry.order === undefined ? (entry.waitsForReplay ?? true) : undefined };
    const value = JSON.stringify(entry);
    const bytes = bytesOf(value) - uncountedBytes(entry) - (this.#sizes.get(name) ?? 0);
    const isStep = entry.type === 'step' || entry.type === 'tx';
    if (isStep && (entry.order ?? entry.late) !== undefined) this.#reserved.delete(name);
    // Entries without a result are small, and an error must always have room.
    else if (!isStep && entry.result !== undefined && before?.result === undefined) this.#checkRoom(bytes);
    this.#resize(name, bytes);
    this.#notice(entry);
    this.#noteAwaited(name, entry);
    if (before === undefined) this.#added.add(`s/${name}`);
    this.entries.set(name, entry);
    this.#unwritten.set(`${this.key}s/${name}`, value);
    if (entry.order !== this.#lastOrder) return;
    // Only an entry of this release may get `next`. An older entry has no `isOptional`, and with
    // `next` it would be read as if that were false.
    const takesNext = entry.next === undefined && entry.isOptional !== undefined;
    this.#newest = takesNext ? { name, text: value } : null;
  }

  /**
   * Records that a step begins, before its first attempt. After a crash, the next owner then
   * neither begins the step under another name, nor takes a message first, which would change the
   * step's idempotency key.
   */
  begins(step: string, entry: JournalEntry): void {
    if (entry.isOptional === false && this.#nameInResult(step)) return;
    if (!this.entries.has(step)) this.set(step, entry);
  }

  /**
   * Adds the step to the field `next` of the newest result, which saves the put of an entry.
   * Returns false if that result is already stored or cannot take it, or if the run is too large.
   */
  #nameInResult(step: string): boolean {
    if (this.#newest === null || this.#bytes + step.length > MAX_RUN_BYTES - NEXT_BYTES) return false;
    const { name, text } = this.#newest;
    const key = `${this.key}s/${name}`;
    const before = this.#unwritten.get(key);
    if (before === undefined) return false;
    const entry = this.entries.get(name)!;
    const next = [...(entry.next ?? []), step];
    const value = textWithNext(text, next);
    // Names are ASCII.
    this.#resize(name, value.length - before.length);
    this.entries.set(name, { ...entry, next });
    this.#unwritten.set(key, value);
    return true;
  }

  /** Reads messages that came after the run was read. Resolves with the revision. */
  async readMessages(client: Client, options: LocalRead = {}): Promise<{ readonly revision: number }> {
    const { revision, entries } = await readAll(client, { prefix: `${this.key}m/` }, options);
    this.#takeMessages(entries);
    return { revision };
  }

  /** Reads messages that are newer than all that the run has. */
  async addMessages(client: Client, ids: readonly string[], options: LocalRead = {}): Promise<void> {
    const entries = await inParallel(ids, (id) => client.get(this.#messageKey(id), options));
    const known = new Set(this.#messages.map(({ id }) => this.#messageKey(id)));
    this.#takeMessages(
      entries.flatMap((entry) => (entry === null || known.has(entry.key) ? [] : entry)),
      this.#messages,
    );
  }

  /**
   * Whether the next round can take `messages` from memory: after the commit of `restart`, the
   * cluster has exactly these messages, and none of them expires.
   */
  get passesMessagesOn(): boolean {
    return this.#consumed.size <= MAX_ENTRIES && !this.#messages.some(({ isEarly }) => isEarly);
  }

  /** Messages that the flow has not got, the oldest first. */
  get messages(): readonly Message[] {
    return this.#messages;
  }

  /** Ids of the messages that the flow has got, also in its last rounds. The oldest first. */
  get takenIds(): ReadonlySet<string> {
    return this.#taken;
  }

  /** Keys of the taken messages that the next commit deletes. */
  get takenKeys(): readonly string[] {
    return [...this.#consumed].filter((key) => key.startsWith(`${this.key}m/`));
  }

  /** Keys of all messages that were read, and that the cluster still has. */
  get messageKeys(): readonly string[] {
    return [...this.takenKeys, ...this.#messages.map(({ id }) => this.#messageKey(id))];
  }

  /** Returns the oldest message of this name, and leaves it there. */
  nextMessage(name: string): Message | null {
    return this.#messages.find(({ message }) => message === name) ?? null;
  }

  /** Takes the oldest message of this name, which the next commit deletes. */
  takeMessage(name: string): Message | null {
    const index = this.#messages.findIndex(({ message }) => message === name);
    const [message] = index === -1 ? [] : this.#messages.splice(index, 1);
    if (message === undefined) return null;
    this.#taken.add(message.id);
    const key = this.#messageKey(message.id);
    this.#unwritten.delete(key);
    this.#consumed.add(key);
    return message;
  }

  /**
   * Operations for the next commit. More may remain: see `hasUnwritten`. `now`: null if the service
   * has no copies.
   */
  write(now: number | null = null): JournalWrite {
    const puts: [key: string, value: string][] = [];
    let length = 0;
    for (const each of this.#awaited === null ? this.#unwritten : this.#withAwaitedFirst()) {
      length += each[1].length;
      if (puts.length === MAX_ENTRIES || (puts.length > 0 && length > MAX_BATCH)) break;
      puts.push(each);
    }
    // A message stays until the result that contains it is stored.
    const deleted = puts.length === this.#unwritten.size ? [...this.#consumed].slice(0, MAX_ENTRIES) : [];
    const parts = now === null ? null : this.#copiedParts(puts);
    if (now === null) this.#uncopied.clear();
    const names = [...(parts?.keys() ?? [])];
    const isStamped = parts !== null && !this.#keepsStamp(names, now!);
    const after = this.stamp === null ? undefined : { part: this.#lastCopied, number: this.stamp.number };
    const mayCopyBeside =
      parts !== null && !isStamped && this.#hasKeptStamp && names.every((part) => this.#isResult(part));
    this.#hasKeptStamp ||= parts !== null;
    this.#lastCopied = names.at(-1) ?? this.#lastCopied;
    const stamp = isStamped ? [this.restamp(now!, this.stamp === null ? this.#record : null)] : [];
    for (const [key] of puts) this.#added.delete(key.slice(this.key.length));
    return {
      operations: [...puts.map(([key, value]) => put(key, value)), ...deleted.map((key) => del(key)), ...stamp],
      copied: parts && { stamp: this.stamp!, parts, after },
      mayCopyBeside,
      isComplete: puts.length === this.#unwritten.size && deleted.length === this.#consumed.size,
      written: () => {
        for (const [key, value] of puts) if (this.#unwritten.get(key) === value) this.#unwritten.delete(key);
        for (const key of deleted) this.#consumed.delete(key);
      },
    };
  }

  /**
   * Whether a commit of these parts may keep the stamp, which saves a put. All parts must be new
   * entries that name a following step. So the last commit before a wait has a new stamp, and a
   * waiting run needs no new copy when it is read. find-lost-writes.ts needs a new stamp for each
   * write, which also keeps its copy from overtaking the commit.
   */
  #keepsStamp(parts: readonly string[], now: number): boolean {
    if (!this.#isOwnStamp || now - this.stamp!.number >= KEPT_STAMP_MS) return false;
    if (parts.some((part) => this.#writes?.has(part.slice(2)))) return false;
    return parts.every((part) => this.#added.has(part) && this.entries.get(part.slice(2))!.next !== undefined);
  }

  /** Whether the part is a step that has succeeded. */
  #isResult(part: string): boolean {
    const { type, error } = this.entries.get(part.slice(2))!;
    return (type === 'step' || type === 'tx') && error === undefined;
  }

  #copiedParts(puts: readonly (readonly [key: string, value: string])[]): Map<string, string> | null {
    // The keys of the index, and those of a call of `onProblem`, lie elsewhere.
    const own = puts
      .filter(([key]) => key.startsWith(this.key))
      .map(([key, value]) => [key.slice(this.key.length), value] as const)
      .filter(([part]) => isCopied(part));
    if (own.length === 0) return null;
    const parts = new Map<string, string>();
    if (this.stamp === null) parts.set('', JSON.stringify(this.#record));
    for (const [key, value] of this.#uncopied) parts.set(key.slice(this.key.length), JSON.stringify(value));
    this.#uncopied.clear();
    for (const [part, value] of own) parts.set(part, value);
    return parts;
  }

  /** Returns the record of the next round as `restart` stores it. */
  nextRecord(record: RunRecord): string {
    return JSON.stringify({ ...record, taken: [...this.#taken].slice(-MAX_TAKEN) } satisfies RunRecord);
  }

  /** Operations that replace the run by a new one. Its messages stay, except those it has taken. */
  restart(record: RunRecord): readonly Operation[] {
    return [
      put(this.key, this.nextRecord(record)),
      delPrefix(`${this.key}s/`),
      del(decisionsKey(this.key)),
      ...(this.#hasBarrier ? [delPrefix(this.key + CHILDREN_PART), delPrefix(this.key + SIGNAL_PART)] : []),
      ...(this.#hasBarrier && record.parent === undefined ? [del(this.key + BARRIER_PART)] : []),
      ...[...this.#consumed].slice(0, MAX_ENTRIES).map((key) => del(key)),
    ];
  }

  #load(name: string, { value }: Pick<Entry, 'value'>): void {
    const entry = parseEntry(value);
    this.entries.set(name, entry);
    this.#notice(entry);
    this.#noteAwaited(name, entry);
    this.#resize(name, bytesOf(value) - uncountedBytes(entry));
    this.#lastOrder = Math.max(this.#lastOrder, entry.order ?? 0);
    this.#lastStarted = Math.max(this.#lastStarted, entry.started ?? 0);
    if (entry.message !== undefined) this.#taken.add(entry.message);
    const { write, undoWrite, dueUndoHashes } = entry;
    if ((write ?? undoWrite ?? dueUndoHashes) !== undefined)
      (this.#writes ??= new Map()).set(name, { write, undoWrite, dueUndoHashes });
  }

  #loadPart(part: string, value: string): void {
    if (part === BARRIER_PART) this.#hasBarrier = true;
    else if (part === STOP_BARRIER_PART) this.#hasStopBarrier = true;
    else if (part === LABELS_PART) this.labels = JSON.parse(value) as RunLabels;
    else if (part.startsWith(SIGNAL_PART)) this.signals.add(part.slice(SIGNAL_PART.length));
    else if (part === END_PART) {
      const end = JSON.parse(value) as FinishedRun;
      // A late commit of an earlier run of this id may have left the key.
      if (end.parent?.call === this.#record.parent?.call) this.end = end;
    }
  }

  /** Updates `progressAt` with the time of a result. */
  #notice({ order, end, undoEnd }: JournalEntry): void {
    if (order === undefined) return;
    const time = undoEnd ?? end;
    this.progressAt = time === undefined ? null : Math.max(this.progressAt ?? time, time);
  }

  #resize(name: string, difference: number): void {
    this.#bytes += difference;
    this.#sizes.set(name, (this.#sizes.get(name) ?? 0) + difference);
  }

  #takeMessages(entries: readonly Entry[], older: readonly Message[] = []): void {
    const prefix = `${this.key}m/`;
    const messages = entries
      .filter(({ key }) => key.startsWith(prefix) && !key.startsWith(this.key + BARRIER_PART))
      .toSorted((a, b) => a.createRevision - b.createRevision)
      .map(({ key, value, lease, createRevision }) => ({
        ...(JSON.parse(value) as StoredMessage),
        id: decodeURIComponent(key.slice(prefix.length)),
        revision: createRevision,
        isEarly: lease !== null,
      }))
      .filter((message) => {
        // A message that was delivered twice, by a repetition of its sender.
        if (this.#taken.has(message.id)) this.#consumed.add(this.#messageKey(message.id));
        return !this.#taken.has(message.id);
      });
    this.#messages = [...older, ...messages];
    for (const { id, isEarly, revision: _, ...stored } of messages) {
      // The run has started, so the message stays until the run asks for it.
      if (isEarly) this.#unwritten.set(this.#messageKey(id), JSON.stringify(stored));
    }
  }

  #messageKey(id: string): string {
    return `${this.key}m/${encodeURIComponent(id)}`;
  }
}

/** `run`: key of the record. */
export function decisionsKey(run: string): string {
  return `${run}decisions`;
}

export async function readAll(
  client: Client,
  span: Pick<ListOptions, 'prefix' | 'start' | 'end'>,
  options: LocalRead = {},
): Promise<{ readonly revision: number; readonly entries: readonly Entry[] }> {
  const first = await client.list({ ...span, ...options, limit: 1000 });
  const entries = [...first.entries];
  for (let cursor = first.nextCursor; cursor !== null;) {
    const page = await client.list({ ...span, limit: 1000, cursor });
    entries.push(...page.entries);
    cursor = page.nextCursor;
  }
  return { revision: first.revision, entries };
}

/** Leaves out the messages. `,` follows the `+` of BARRIER_PART, and `0` follows `/`. */
async function readAroundMessages(client: Client, key: string): ReturnType<typeof readAll> {
  const [before, after] = await Promise.all([
    readAll(client, { start: key, end: `${key}m/,` }),
    readAll(client, { start: `${key}m0`, end: key + CHILDREN_PART }),
  ]);
  return { revision: Math.min(before.revision, after.revision), entries: [...before.entries, ...after.entries] };
}

/** These fields do not count towards the limit of a run, since a run of 0.8.0 may just fit it. */
function uncountedBytes({ write, undoWrite, follows, givenAfter, waitsForReplay }: JournalEntry): number {
  if ((write ?? undoWrite ?? follows ?? givenAfter ?? waitsForReplay) === undefined) return 0;
  return bytesOf(JSON.stringify({ write, undoWrite, follows, givenAfter, waitsForReplay })) - 1;
}

/** Reads the outcomes of a call that has no slot left, in the order of its children. */
export async function readOutcomes(client: Client, { outcomes }: CallKeys): Promise<ChildOutcome[]> {
  const all: ChildOutcome[] = [];
  let cursor: string | null = null;
  do {
    const page = await client.list({ prefix: outcomes, limit: OUTCOMES_PAGE, ...(cursor !== null && { cursor }) });
    for (const { value } of page.entries) all.push(JSON.parse(value) as ChildOutcome);
    cursor = page.nextCursor;
  } while (cursor !== null);
  return all;
}
