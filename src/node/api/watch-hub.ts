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
 */
import { KvorumError } from '../../errors.ts';
import { prefixEnd } from '../../kv/keys.ts';
import { RangeIndex } from '../../kv/range-index.ts';
import type { ByteKey, Change, KeyRange } from '../../kv/types.ts';
import type { Machine } from '../../machine/machine.ts';
import { checkCount, invalid, type RequestHandler } from './request-handler.ts';
import type { Watch, WatchBatch, WatchEvent, WatchOptions } from '../../api/coordination.ts';

/** Limit on cached revisions. Many watches read the same revision at about the same time. */
const RECENT_REVISIONS = 1024;
const RECENT_BYTES = 16 * 1024 * 1024;
/** Limit on the revisions that one `poll` reads before it returns a progress mark. */
const MAX_SCAN = 1000;
const MAX_WATCHES = 100_000;

export interface WatchHubOptions {
  readonly calls: RequestHandler;
  /** True while a snapshot replaces the state: nothing can be read. */
  readonly loading: () => boolean;
}

export class WatchHub {
  readonly #options: WatchHubOptions;
  readonly #groups = new Map<string, Group>();
  /** Groups that watch a single key, by key. `#ranges` has all others. */
  readonly #byKey = new Map<ByteKey, Set<Group>>();
  readonly #ranges = new RangeIndex<Group>();
  /** Number of watches that have read everything up to the head. Changes wake only these. */
  #synced = 0;
  /** Watches whose next revision is not applied on this node yet. */
  readonly #ahead = new Set<HubWatch>();
  readonly #recent = new Map<number, Recent>();
  #recentBytes = 0;
  /** Newest revision that was matched against the groups. */
  #head: number;
  #count = 0;
  #closed = false;

  constructor(options: WatchHubOptions) {
    this.#options = options;
    this.#head = options.calls.machine.revision;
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

  get stallError(): KvorumError | null {
    return this.#options.calls.stallError;
  }

  get machine(): Machine {
    return this.#options.calls.machine;
  }

  get loading(): boolean {
    return this.#options.loading();
  }

  async open(options: WatchOptions): Promise<Watch> {
    const range = this.#range(options);
    const { prev = false, filter, from, signal } = options;
    if (filter !== undefined && filter !== 'put' && filter !== 'delete') {
      throw invalid(`filter must be put or delete, not ${String(filter)}`);
    }
    if (from !== undefined) checkCount('from', from, 1);
    if (from === undefined) {
      const timeout = options.timeoutMs === undefined ? {} : { timeoutMs: options.timeoutMs };
      await this.#options.calls.confirm(signal === undefined ? timeout : { ...timeout, signal });
    }
    signal?.throwIfAborted();
    if (this.#closed) throw closed();
    this.#options.calls.checkStall();
    if (this.#count >= MAX_WATCHES) {
      throw new KvorumError('ERR_OVERLOADED', `${MAX_WATCHES} watches are open on this node`);
    }
    const { revision, kv } = this.machine;
    const position = from ?? revision + 1;
    kv.checkNotLost(position - 1);
    if (position <= kv.compactedRevision) throw compacted(position, kv.compactedRevision);
    this.catchUp();
    const watch = new HubWatch(this, this.#group(range, prev, filter ?? null), position, signal);
    this.#count++;
    return watch;
  }

  #range({ key, prefix, start, end }: WatchOptions): KeyRange {
    const { calls } = this.#options;
    const given = [key !== undefined, prefix !== undefined, start !== undefined || end !== undefined];
    if (given.filter(Boolean).length > 1) throw invalid('key, prefix, and start with end exclude each other');
    if (key !== undefined) {
      const only = calls.key(key);
      return { start: only, end: `${only}\0` };
    }
    if (prefix !== undefined) {
      const bound = calls.bound(prefix);
      return { start: bound, end: prefixEnd(bound) };
    }
    return {
      start: start === undefined ? '' : calls.bound(start),
      end: calls.end(end),
    };
  }

  #group(range: KeyRange, prev: boolean, filter: 'put' | 'delete' | null): Group {
    const id = JSON.stringify([range.start, range.end, prev, filter]);
    let group = this.#groups.get(id);
    if (group === undefined) {
      group = new Group(id, range, prev, filter);
      this.#groups.set(id, group);
      const key = group.onlyKey;
      if (key === null) this.#ranges.add(range, group);
      else {
        const same = this.#byKey.get(key);
        if (same === undefined) this.#byKey.set(key, new Set([group]));
        else same.add(group);
      }
    }
    group.members++;
    return group;
  }

  /** Removes a closed watch from its group. */
  remove(watch: HubWatch, group: Group): void {
    this.#count--;
    this.#ahead.delete(watch);
    if (group.synced.delete(watch)) this.#synced--;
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
  addSynced(watch: HubWatch, group: Group): void {
    group.synced.add(watch);
    this.#synced++;
  }

  /** Wakes the watches that newly applied entries concern. */
  catchUp(): void {
    if (this.#options.loading()) return;
    const { revision } = this.machine;
    if (revision <= this.#head) return;
    const first = this.#head + 1;
    this.#head = revision;
    if (this.#count === 0) return;
    // A woken watch may read on at once, and must not be woken again for what it has read. So all
    // revisions are matched before the first watch is woken.
    const woken: HubWatch[] = [];
    for (const watch of this.#ahead) {
      if (watch.position > revision) continue;
      this.#ahead.delete(watch);
      woken.push(watch);
    }
    this.#matchFrom(first, woken);
    for (const watch of woken) watch.wake();
  }

  #matchFrom(first: number, woken: HubWatch[]): void {
    if (this.#synced > 0 && first <= this.machine.kv.compactedRevision) {
      // Several entries were applied together, and the last one is a compaction. The changes that
      // it dropped cannot be matched, so each watch checks for itself.
      for (const group of this.#groups.values()) this.#behind(group, first, woken);
      return;
    }
    const { kv } = this.machine;
    for (let at = first; this.#synced > 0 && at <= this.#head; at = kv.revisionAfter(at)) this.#match(at, woken);
  }

  #match(revision: number, woken: HubWatch[]): void {
    for (const { entry } of this.changes(revision)) {
      const { key } = entry;
      for (const group of this.#byKey.get(key) ?? []) this.#behind(group, revision, woken);
      this.#ranges.find(key, (group) => this.#behind(group, revision, woken));
    }
  }

  /**
   * Moves the synced watches of a group back to `revision`, which has changes for them, and adds
   * them to `woken`.
   */
  #behind(group: Group, revision: number, woken: HubWatch[]): void {
    this.#synced -= group.synced.size;
    for (const watch of group.synced) {
      watch.fallBehind(revision);
      woken.push(watch);
    }
    group.synced.clear();
  }

  changes(revision: number): readonly Change[] {
    return this.#read(revision).changes;
  }

  /** Batch of a revision for a group, the same object for all its watches. Throws ERR_COMPACTED. */
  batchAt(revision: number, group: Group): WatchBatch {
    const { changes, batches } = this.#read(revision);
    const cached = batches.get(group);
    if (cached !== undefined) return cached;
    const batch: WatchBatch = { revision, events: group.eventsOf(changes, this.machine) };
    if (batch.events.length > 0) batches.set(group, batch);
    return batch;
  }

  #read(revision: number): Recent {
    const cached = this.#recent.get(revision);
    if (cached !== undefined) return cached;
    const changes = this.machine.kv.changes(revision);
    const bytes = changes.reduce((sum, { entry }) => sum + entry.key.length + entry.value.length, 0);
    const recent: Recent = { changes, bytes, batches: new Map() };
    this.#recent.set(revision, recent);
    this.#recentBytes += bytes;
    for (const [oldest, { bytes: freed }] of this.#recent) {
      if (this.#recent.size <= RECENT_REVISIONS && this.#recentBytes <= RECENT_BYTES) break;
      this.#recent.delete(oldest);
      this.#recentBytes -= freed;
    }
    return recent;
  }

  /** Wakes all watches after a snapshot has replaced the state. They continue in its history. */
  stateReplaced(): void {
    const woken: HubWatch[] = [];
    for (const group of this.#groups.values()) this.#behind(group, this.#head + 1, woken);
    this.catchUp();
    for (const watch of [...woken, ...this.#ahead]) watch.wake();
  }

  close(): void {
    this.#closed = true;
    this.wakeAll();
  }

  wakeAll(): void {
    const waiting = [...this.#groups.values()].flatMap(({ synced }) => [...synced]);
    for (const watch of [...waiting, ...this.#ahead]) watch.wake();
  }
}

interface Recent {
  readonly changes: readonly Change[];
  readonly bytes: number;
  /** Batches made from this revision, by group. */
  readonly batches: Map<Group, WatchBatch>;
}

/** Watchers of the same keys with the same options. */
class Group {
  readonly id: string;
  readonly range: KeyRange;
  readonly prev: boolean;
  readonly filter: 'put' | 'delete' | null;
  readonly onlyKey: ByteKey | null;
  /** Watches that have read everything up to the head. */
  readonly synced = new Set<HubWatch>();
  members = 0;

  constructor(id: string, range: KeyRange, prev: boolean, filter: 'put' | 'delete' | null) {
    this.id = id;
    this.range = range;
    this.prev = prev;
    this.filter = filter;
    this.onlyKey = range.end === `${range.start}\0` ? range.start : null;
  }

  covers(key: ByteKey): boolean {
    return key >= this.range.start && (this.range.end === null || key < this.range.end);
  }

  eventsOf(changes: readonly Change[], machine: Machine): readonly WatchEvent[] {
    const events: WatchEvent[] = [];
    const { hiddenKey } = machine.kv;
    for (const change of changes) {
      const { type, entry } = change;
      if (!this.covers(entry.key) || entry.key === hiddenKey || (this.filter !== null && type !== this.filter))
        continue;
      events.push(this.prev ? { type, entry, prev: machine.kv.prevOf(change) } : { type, entry });
    }
    return events;
  }
}

class HubWatch implements Watch {
  readonly #hub: WatchHub;
  readonly #group: Group;
  readonly #signal: AbortSignal | undefined;
  readonly #onAbort = (): void => this.close();
  /** Next revision to read; null if the watch has read everything up to the head. */
  #position: number | null;
  #callback: (() => void) | null = null;
  #closed = false;

  constructor(hub: WatchHub, group: Group, position: number, signal: AbortSignal | undefined) {
    this.#hub = hub;
    this.#group = group;
    this.#position = position;
    this.#signal = signal;
    signal?.addEventListener('abort', this.#onAbort);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  get position(): number {
    return this.#position ?? this.#hub.head + 1;
  }

  poll(): WatchBatch | null {
    if (this.#closed) return null;
    try {
      return this.#poll();
    } catch (error) {
      this.close();
      throw error;
    }
  }

  #poll(): WatchBatch | null {
    const hub = this.#hub;
    if (hub.closed) throw closed();
    if (hub.stallError !== null) throw hub.stallError;
    if (this.#position === null || hub.loading) {
      if (this.#position !== null) hub.waitsFor(this);
      return null;
    }
    let position = this.#position;
    for (let scanned = 0; position <= hub.head; scanned++) {
      if (scanned === MAX_SCAN) {
        this.#position = position;
        return { revision: position - 1, events: [] };
      }
      const batch = hub.batchAt(position, this.#group);
      position = hub.machine.kv.revisionAfter(position);
      if (batch.events.length === 0) continue;
      this.#position = position;
      return batch;
    }
    this.#position = position;
    this.#waitForChanges();
    return null;
  }

  /** Registers the watch to be woken, because it has nothing more to read. */
  #waitForChanges(): void {
    if (this.#position === this.#hub.head + 1) {
      this.#position = null;
      this.#hub.addSynced(this, this.#group);
    } else {
      this.#hub.waitsFor(this);
    }
  }

  /** Called by the hub, which removes the watch from the synced ones of its group. */
  fallBehind(revision: number): void {
    this.#position = revision;
  }

  wake(): void {
    const callback = this.#callback;
    this.#callback = null;
    callback?.();
  }

  changed(callback: () => void): void {
    this.#callback = callback;
    if (this.#closed || this.#hub.closed || this.#hub.stallError !== null) return this.wake();
    if (this.#position === null) return;
    if (this.#position <= this.#hub.head && !this.#hub.loading) this.wake();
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
    this.#position ??= this.#hub.head + 1;
    this.#signal?.removeEventListener('abort', this.#onAbort);
    this.#hub.remove(this, this.#group);
    this.wake();
  }
}

function closed(): KvorumError {
  return new KvorumError('ERR_CLOSED', 'the node is closed');
}

function compacted(revision: number, compactRevision: number): KvorumError {
  return new KvorumError('ERR_COMPACTED', `revision ${revision} is no longer kept; begin after ${compactRevision}`, {
    details: { compactRevision },
  });
}
