/**
 * Serves the watches of one node from its applied state.
 *
 * Nothing is queued for a watch. It has a position, and the next changes are read from the history
 * when the consumer asks for them. So a slow consumer costs no memory. When its next revision is no
 * longer kept, it gets ERR_COMPACTED.
 *
 * Idle watches cost nothing per revision either. Watches of the same keys with the same options
 * form a group. A tree finds the groups of a changed key, so the cost of a change does not grow
 * with the number of watches that it does not concern. The watches of a group share one batch
 * object, so it can be encoded once for all.
 *
 * A small change is matched, and wakes its first watches, in the turn that applies it. A large
 * revision is matched and read in steps, and further watches are woken in steps.
 */
import { SMALL_ANSWER_BYTES, type Budget } from '../../base/budget.ts';
import { invalid, KvorumError } from '../../errors.ts';
import { prefixEnd } from '../../kv/keys.ts';
import { RangeIndex } from '../../kv/range-index.ts';
import type { ByteKey, KeyRange } from '../../kv/types.ts';
import type { Machine } from '../../machine/machine.ts';
import { STEP_WEIGHT } from '../../base/outflow.ts';
import { nodeClosed } from '../types/node-closed.ts';
import { checkCount } from './argument-checks.ts';
import type { RequestHandler, StreamEnd } from './request-handler.ts';
import { BatchReader, KEY_WEIGHT } from './watch/batch-reader.ts';
import { isLong, WHOLE_BATCH_WEIGHT, type BatchPart, type LazyWatch, type LongBatch } from './watch/long-batch.ts';
import { WatchGroup, wholeSpan, type ChangeSpan } from './watch/watch-group.ts';
import type { Watch, WatchBatch, WatchEvent, WatchOptions } from '../../api/coordination.ts';

/** Limits on the revisions that one `poll` reads before it returns a progress mark. */
const MAX_SCAN = 1000;
const MAX_SCAN_WEIGHT = 2 * STEP_WEIGHT;
/** Watches that one step wakes. Each may encode and write a small batch in that step. */
const WAKES_A_STEP = 64;
/** Interval at which the reader of a large revision checks whether a snapshot is loaded. */
const LOADING_POLL_MS = 20;
const MAX_WATCHES = 100_000;
/** Characters of the option `folders`. The numbers of all 256 shards of a service have 913. */
const MAX_FOLDERS_LENGTH = 1024;
/**
 * Time after which a watch reports progress for the changes that its `folders` have left out. The
 * kit takes a watch for broken if it lags behind a read for 3 s.
 */
const SKIPPED_MS = 1000;

export interface WatchHubOptions {
  readonly calls: RequestHandler;
  /** True while a snapshot replaces the state: nothing can be read. */
  readonly loading: () => boolean;
}

/** Progress of matching a large revision. */
interface Matching {
  readonly revision: number;
  /** Position of the next change. */
  position: number;
  readonly spans: Map<Group, ChangeSpan>;
}

export class WatchHub {
  readonly batches: BatchReader;
  readonly #options: WatchHubOptions;
  readonly #groups = new Map<string, Group>();
  /** Groups that watch a single key, by key. `#ranges` has all others. */
  readonly #byKey = new Map<ByteKey, Set<Group>>();
  readonly #ranges = new RangeIndex<Group>();
  /** Number of watches that have read everything up to the head. Changes wake only these. */
  #synced = 0;
  /** Watches whose next revision is not applied on this node yet. */
  readonly #ahead = new Set<HubWatch>();
  /** Watches to wake, in order. */
  readonly #waking = new Set<Iterator<HubWatch>>();
  /** Groups whose `folders` have left out a change since their last report of progress. */
  readonly #skipping = new Set<Group>();
  #cancelProgress: () => void = () => undefined;
  #matching: Matching | null = null;
  /** The budget continues the matching, so new entries do not. */
  #isMatchingInSteps = false;
  #hasStep = false;
  /** Newest revision that was matched against the groups. */
  #head: number;
  #count = 0;
  #closed = false;

  constructor(options: WatchHubOptions) {
    this.#options = options;
    this.#head = options.calls.machine.revision;
    this.batches = new BatchReader(options.calls);
  }

  get count(): number {
    return this.#count;
  }

  get head(): number {
    return this.#head;
  }

  get closed(): boolean {
    return this.#closed;
  }

  get machine(): Machine {
    return this.#options.calls.machine;
  }

  get budget(): Budget {
    return this.#options.calls.budget;
  }

  get loading(): boolean {
    return this.#options.loading();
  }

  async open(options: WatchOptions): Promise<Watch> {
    const range = this.#range(options);
    const { prev = false, filter, folders, from, signal } = options;
    if (filter !== undefined && filter !== 'put' && filter !== 'delete') {
      throw invalid(`filter must be put or delete, not ${String(filter)}`);
    }
    if (folders !== undefined && (options.prefix === undefined || folders.length > MAX_FOLDERS_LENGTH)) {
      throw invalid(`folders need a prefix, and may have at most ${MAX_FOLDERS_LENGTH} characters`);
    }
    if (from !== undefined) checkCount('from', from, 1);
    if (from === undefined) {
      const timeout = options.timeoutMs === undefined ? {} : { timeoutMs: options.timeoutMs };
      await this.#options.calls.confirm(signal === undefined ? timeout : { ...timeout, signal });
    }
    signal?.throwIfAborted();
    if (this.#closed) throw nodeClosed();
    this.#options.calls.checkStall();
    if (this.#count >= MAX_WATCHES) {
      throw new KvorumError('ERR_OVERLOADED', `${MAX_WATCHES} watches are open on this node`);
    }
    const { revision, kv } = this.machine;
    const position = from ?? revision + 1;
    kv.checkNotLost(position - 1);
    if (position <= kv.compactedRevision) throw compacted(position, kv.compactedRevision);
    this.catchUp();
    const end = this.#options.calls.streamEnd(options);
    const watch = new HubWatch(this, this.#group(range, prev, filter ?? null, folders ?? null), position, end, signal);
    this.#count++;
    return watch;
  }

  #range({ key, prefix, start, end }: WatchOptions): KeyRange {
    const { calls } = this.#options;
    const given = [key !== undefined, prefix !== undefined, start !== undefined || end !== undefined];
    if (given.filter(Boolean).length > 1) throw invalid('key, prefix, and start with end exclude each other');
    if (key !== undefined) {
      const only = calls.keys.key(key);
      return { start: only, end: `${only}\0` };
    }
    if (prefix !== undefined) {
      const bound = calls.keys.bound(prefix);
      return { start: bound, end: prefixEnd(bound) };
    }
    return {
      start: start === undefined ? '' : calls.keys.bound(start),
      end: calls.keys.end(end),
    };
  }

  #group(range: KeyRange, prev: boolean, filter: 'put' | 'delete' | null, folders: string | null): Group {
    const id = JSON.stringify([range.start, range.end, prev, filter, folders]);
    let group = this.#groups.get(id);
    if (group === undefined) {
      group = new Group(id, range, prev, filter, folders);
      this.#groups.set(id, group);
      this.#matching?.spans.set(group, wholeSpan(this.#matching.revision));
      const key = group.onlyKey;
      if (key === null) this.#ranges.add(range, group);
      else this.#byKey.getOrInsert(key, new Set()).add(group);
    }
    group.members++;
    return group;
  }

  /** Removes a closed watch from its group. */
  remove(watch: HubWatch, group: Group): void {
    if (--this.#count === 0) this.batches.clear();
    this.#ahead.delete(watch);
    if (group.synced.watches.delete(watch)) this.#synced--;
    if (--group.members > 0) return;
    this.#groups.delete(group.id);
    const key = group.onlyKey;
    if (key === null) {
      this.#ranges.delete(group.range, group);
      return;
    }
    const same = this.#byKey.get(key);
    same?.delete(group);
    if (same?.size === 0) this.#byKey.delete(key);
  }

  waitsFor(watch: HubWatch): void {
    this.#ahead.add(watch);
  }

  /** Called by a watch that has read everything up to the head. */
  addSynced(watch: HubWatch, group: Group): Cohort {
    group.synced.watches.add(watch);
    this.#synced++;
    return group.synced;
  }

  /** Wakes the watches that newly applied entries concern. */
  catchUp(): void {
    // The work of small revisions is in proportion to the slice that has applied them.
    if (!this.#isMatchingInSteps) this.#advance(Infinity);
    this.#wake();
  }

  /** Wakes all watches after a snapshot has replaced the state. They continue in its history. */
  stateReplaced(): void {
    this.#allBehind();
    this.#advance(Infinity);
    this.#waking.add([...this.#ahead].values());
    this.#wake();
  }

  /**
   * Moves the head. A woken watch may read on at once, and must not be woken again for what it has
   * read. So this only notes the watches to wake.
   */
  #advance(maxWeight: number): void {
    this.#isMatchingInSteps = false;
    if (this.#options.loading()) return;
    const { revision, kv } = this.machine;
    const before = this.#head;
    for (let weight = 0; this.#head < revision && !this.#isMatchingInSteps;) {
      // The changes that a compaction has dropped cannot be matched: each watch checks for itself.
      if (this.#synced > 0 && this.#head < kv.compactedRevision) this.#allBehind();
      if (this.#synced === 0) {
        this.#matching = null;
        this.#head = revision;
        break;
      }
      weight += this.#match(Math.min(revision, kv.revisionAfter(this.#head)));
      this.#isMatchingInSteps = this.#matching !== null || weight >= maxWeight;
    }
    if (this.#head === before || this.#ahead.size === 0) return;
    const reached = [...this.#ahead].filter(({ position }) => position <= this.#head);
    for (const watch of reached) this.#ahead.delete(watch);
    if (reached.length > 0) this.#waking.add(reached.values());
  }

  /** Matches a revision, or one step of it. Returns the weight of that work. */
  #match(revision: number): number {
    const read = this.batches.at(revision);
    if (read.changes === null) return this.#matchStep(revision);
    const fallBehind = (group: Group): void => this.#behind(group, revision);
    for (const { entry } of read.changes) this.#findGroups(entry.key, fallBehind);
    this.#head = revision;
    return read.weight;
  }

  #matchStep(revision: number): number {
    const matching = (this.#matching ??= { revision, position: 0, spans: new Map<Group, ChangeSpan>() });
    const { spans } = matching;
    let weight = 0;
    const next = this.machine.kv.visitChanges(revision, matching.position, (_, key, at) => {
      if (weight >= STEP_WEIGHT) return false;
      weight += KEY_WEIGHT;
      this.#findGroups(key, (group) => {
        weight += KEY_WEIGHT;
        const span = spans.get(group);
        if (span === undefined) spans.set(group, { revision, first: at, last: at });
        else span.last = Math.max(span.last, at);
      });
      return true;
    });
    if (next !== null) {
      matching.position = next;
      return weight;
    }
    for (const [group, span] of spans) {
      group.span = span;
      this.#behind(group, revision);
    }
    this.#matching = null;
    this.#head = revision;
    return weight;
  }

  #findGroups(key: ByteKey, found: (group: Group) => void): void {
    const same = this.#byKey.get(key);
    if (same !== undefined) for (const group of same) found(group);
    this.#ranges.find(key, (group) => (group.skips(key) ? this.#skip(group) : found(group)));
  }

  /** Wakes a group later, once for all changes that it leaves out until then. */
  #skip(group: Group): void {
    if (this.#skipping.size === 0) {
      this.#cancelProgress = this.#options.calls.env.after(SKIPPED_MS, () => {
        for (const each of this.#skipping) this.#behind(each, this.#head + 1);
        this.#skipping.clear();
        this.#wake();
      });
    }
    this.#skipping.add(group);
  }

  /** Moves the synced watches of a group back to `revision`, which has changes for them. */
  #behind(group: Group, revision: number): void {
    const cohort = group.synced;
    if (cohort.watches.size === 0) return;
    this.#synced -= cohort.watches.size;
    cohort.position = revision;
    group.synced = new Cohort();
    this.#waking.add(cohort.watches.values());
  }

  #allBehind(): void {
    this.#matching = null;
    for (const group of this.#groups.values()) this.#behind(group, this.#head + 1);
  }

  /** Wakes the next watches, unless a step for that is due, and leaves the rest to such steps. */
  #wake(): void {
    if (this.#hasStep) return;
    const woken: HubWatch[] = [];
    for (const watches of this.#waking) {
      while (woken.length < WAKES_A_STEP) {
        const next = watches.next();
        if (next.done === true) break;
        woken.push(next.value);
      }
      if (woken.length === WAKES_A_STEP) break;
      this.#waking.delete(watches);
    }
    if (this.#isMatchingInSteps || this.#waking.size > 0) {
      this.#hasStep = true;
      // The budget rejects when the node closes.
      void this.budget.sharedTurn().then(
        () => this.#step(),
        () => this.close(),
      );
    }
    for (const watch of woken) watch.wake();
  }

  #step(): void {
    this.#hasStep = false;
    if (this.#closed) return;
    try {
      if (this.#isMatchingInSteps) this.#advance(STEP_WEIGHT);
    } catch {
      // A record is damaged. Each watch reads it again, and ends with the error.
      this.#allBehind();
      this.#advance(STEP_WEIGHT);
    }
    this.#wake();
  }

  /** Reads a part of a large batch: see `LongBatch.read`. */
  async readPart(revision: number, group: Group, position: number): Promise<BatchPart> {
    const { budget, env } = this.#options.calls;
    const steps = this.batches.partOf(revision, group, position);
    const hold = budget.hold(0);
    try {
      for (;;) {
        while (this.loading && !this.#closed) await new Promise<void>((resolve) => env.after(LOADING_POLL_MS, resolve));
        if (this.#closed) throw nodeClosed();
        const step = steps.next();
        if (step.done === true) return step.value;
        hold.resize(step.value);
        await budget.turn();
      }
    } finally {
      hold.release();
    }
  }

  /** Reads all parts of a large batch. The watches of a group that ask meanwhile share the work. */
  collect(long: LongBatch, group: Group): Promise<WatchBatch> {
    const { revision } = long;
    const read = async (): Promise<WatchBatch> => {
      const events: WatchEvent[] = [];
      for (let position: number | null = 0; position !== null && group.members > 0;) {
        await this.budget.turn(STEP_WEIGHT);
        const part: BatchPart = await long.read(position);
        events.push(...part.events);
        position = part.next;
      }
      return { revision, events };
    };
    return group.collecting.getOrInsertComputed(revision, () =>
      read().finally(() => group.collecting.delete(revision)),
    );
  }

  close(): void {
    this.#closed = true;
    this.#cancelProgress();
    this.wakeAll();
  }

  wakeAll(): void {
    const waiting = [...this.#groups.values()].flatMap(({ synced }) => [...synced.watches]);
    for (const watches of this.#waking) {
      for (let next = watches.next(); next.done !== true; next = watches.next()) waiting.push(next.value);
    }
    for (const watch of [...waiting, ...this.#ahead]) watch.wake();
  }
}

/** Watches of a group that have read everything up to the head. They fall behind all at once. */
class Cohort {
  readonly watches = new Set<HubWatch>();
  /** Next revision of these watches; null until a change concerns them. */
  position: number | null = null;
}

class Group extends WatchGroup {
  synced = new Cohort();
  members = 0;
  /** Large batches that `collect` is reading, by revision. */
  readonly collecting = new Map<number, Promise<WatchBatch>>();
}

class HubWatch implements LazyWatch {
  readonly #hub: WatchHub;
  readonly #group: Group;
  readonly #end: StreamEnd;
  readonly #signal: AbortSignal | undefined;
  readonly #onAbort = (): void => this.close();
  /** Next revision to read, unless the watch is in a cohort. */
  #position: number;
  /** Position after the last batch. */
  #reported: number;
  #cohort: Cohort | null = null;
  /** Large batch that `poll` returns next. `outcome` is null while its parts are read. */
  #collected: { readonly revision: number; outcome: (() => WatchBatch) | null } | null = null;
  #callback: (() => void) | null = null;
  #closed = false;

  constructor(hub: WatchHub, group: Group, position: number, end: StreamEnd, signal: AbortSignal | undefined) {
    this.#hub = hub;
    this.#group = group;
    this.#position = position;
    this.#reported = position;
    this.#end = end;
    this.#signal = signal;
    signal?.addEventListener('abort', this.#onAbort);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  get position(): number {
    if (this.#collected !== null) return this.#collected.revision;
    return this.#cohort === null ? this.#position : (this.#cohort.position ?? this.#hub.head + 1);
  }

  poll(): WatchBatch | null {
    return this.#orClose(() => {
      const collected = this.#collected;
      if (collected === null) {
        const batch = this.#poll((weight) => weight <= WHOLE_BATCH_WEIGHT);
        if (batch === null || !isLong(batch)) return batch;
        this.#collect(batch);
      }
      const whole = collected?.outcome?.() ?? null;
      if (whole !== null) this.#collected = null;
      return whole;
    });
  }

  pollLazily(maxWeight: number): WatchBatch | LongBatch | null {
    return this.#orClose(() =>
      this.#poll((weight) => weight <= SMALL_ANSWER_BYTES || (weight <= maxWeight && this.#hub.budget.hasStreamRoom)),
    );
  }

  #orClose<T>(poll: () => T): T | null {
    if (this.#closed) return null;
    try {
      if (this.#hub.closed) throw nodeClosed();
      const error = this.#end();
      if (error !== null) throw error;
      return poll();
    } catch (error) {
      this.close();
      throw error;
    }
  }

  #collect(long: LongBatch): void {
    const { revision } = long;
    this.#collected = { revision, outcome: null };
    const end = (outcome: () => WatchBatch): void => {
      if (!this.#closed) this.#collected = { revision, outcome };
      this.wake();
    };
    this.#hub.collect(long, this.#group).then(
      (batch) => end(() => batch),
      (error: unknown) =>
        end(() => {
          throw error;
        }),
    );
  }

  #poll(accepts: (weight: number) => boolean): WatchBatch | LongBatch | null {
    const hub = this.#hub;
    const group = this.#group;
    if (this.#isSynced()) return null;
    if (hub.loading) {
      hub.waitsFor(this);
      return null;
    }
    for (let scanned = 0, weight = 0; this.#position <= hub.head; scanned++) {
      const revision = this.#position;
      if (scanned === MAX_SCAN || weight >= MAX_SCAN_WEIGHT) return this.#progress();
      const read = hub.batches.at(revision);
      const batch = hub.batches.batchOf(read, group, accepts);
      this.#position = hub.machine.kv.revisionAfter(revision);
      if (batch === null || batch.events.length > 0) {
        this.#reported = this.#position;
        return batch ?? { revision, read: (position) => hub.readPart(revision, group, position) };
      }
      weight += read.weight;
    }
    if (this.#owesProgress) return this.#progress();
    this.#waitForChanges();
    return null;
  }

  /** The watch may have left out changes since its last batch. */
  get #owesProgress(): boolean {
    return this.#group.hasFolders && this.#position > this.#reported;
  }

  #progress(): WatchBatch {
    this.#reported = this.#position;
    return { revision: this.#position - 1, events: [] };
  }

  /** Takes over the position of the cohort if it has fallen behind. */
  #isSynced(): boolean {
    const cohort = this.#cohort;
    if (cohort === null) return false;
    if (cohort.position === null) return true;
    this.#position = cohort.position;
    this.#cohort = null;
    // A callback that waits is still due: it may stand for other consumers than the one that polls.
    if (this.#callback === null) cohort.watches.delete(this);
    return false;
  }

  /** Registers the watch to be woken, because it has nothing more to read. */
  #waitForChanges(): void {
    if (this.#position === this.#hub.head + 1) this.#cohort = this.#hub.addSynced(this, this.#group);
    else this.#hub.waitsFor(this);
  }

  wake(): void {
    const callback = this.#callback;
    this.#callback = null;
    callback?.();
  }

  changed(callback: () => void): void {
    const isSynced = this.#isSynced();
    this.#callback = callback;
    if (this.#closed || this.#hub.closed || this.#end() !== null) return this.wake();
    if (this.#collected !== null) return this.#collected.outcome === null ? undefined : this.wake();
    if (isSynced) return;
    if ((this.#position <= this.#hub.head || this.#owesProgress) && !this.#hub.loading) this.wake();
    else this.#waitForChanges();
  }

  async next(): Promise<IteratorResult<WatchBatch>> {
    while (!this.#closed) {
      const batch = this.poll();
      if (batch !== null) return { done: false, value: batch };
      if (this.#closed) break;
      await new Promise<void>((resolve) => this.changed(resolve));
    }
    return { done: true, value: undefined };
  }

  return(): Promise<IteratorResult<WatchBatch>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    // Fixes the position at the end: a watch that continues from it misses and repeats nothing.
    this.#position = this.position;
    this.#cohort = null;
    this.#collected = null;
    this.#signal?.removeEventListener('abort', this.#onAbort);
    this.#hub.remove(this, this.#group);
    this.wake();
  }
}

function compacted(revision: number, compactRevision: number): KvorumError {
  return new KvorumError('ERR_COMPACTED', `revision ${revision} is no longer kept; begin after ${compactRevision}`, {
    details: { compactRevision },
  });
}
