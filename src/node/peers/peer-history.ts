/**
 * History of every other member, which recognizes an old copy of a member's disk when it returns:
 * the last boot epoch, the last start (starts.ts), and the highest log index that the member had
 * acknowledged and that was committed.
 *
 * It is stored in the node's records with other writes, unsynced, at most about once a second:
 * losing the newest part only weakens the check. A start is written at once.
 */
import { GROUP, type NodeId } from '../../raft/types.ts';
import type { NodeRecords } from '../../storage/types.ts';
import { isStart, type Start } from '../identity/starts.ts';

export interface PeerRecord {
  readonly bootEpoch: number;
  /** Last admitted start. Absent in a record that was stored by 0.1.0. */
  readonly start?: Start | undefined;
  /** Ids of starts on copies of its data directory, which ran beside the member. */
  readonly copies?: readonly string[];
  /** Under the key `GROUP`: the highest min(acknowledged, committed) so far. */
  readonly indexes: Readonly<Record<string, number>>;
}

const RECORD = 'peers';
const WRITE_EVERY_MS = 1000;
/** Copies remembered for one member. A refused copy keeps its id. */
const MAX_COPIES = 8;

interface Entry {
  bootEpoch: number;
  start: Start | undefined;
  copies: readonly string[];
  index: number;
}

export class PeerHistory {
  readonly #records: NodeRecords;
  readonly #peers = new Map<NodeId, Entry>();
  #changed = false;
  #isUrgent = false;
  #stagedMs = -Infinity;

  constructor(records: NodeRecords) {
    this.#records = records;
    const stored = records.get(RECORD);
    if (typeof stored !== 'object' || stored === null) return;
    for (const [id, value] of Object.entries(stored) as [string, unknown][]) {
      if (typeof value !== 'object' || value === null) continue;
      const { bootEpoch, indexes, start, copies }: { [field in keyof PeerRecord]?: unknown } = value;
      if (typeof bootEpoch !== 'number' || typeof indexes !== 'object' || indexes === null) continue;
      const entry = newEntry(bootEpoch);
      if (isStart(start)) entry.start = start;
      if (Array.isArray(copies)) entry.copies = copies.filter((id) => typeof id === 'string');
      const index: unknown = Reflect.get(indexes, GROUP);
      if (typeof index === 'number') entry.index = index;
      this.#peers.set(id, entry);
    }
  }

  ids(): readonly NodeId[] {
    return [...this.#peers.keys()];
  }

  get(id: NodeId): PeerRecord | undefined {
    const entry = this.#peers.get(id);
    if (entry === undefined) return undefined;
    return recordOf(entry);
  }

  /** A member was admitted with this boot epoch. */
  noteEpoch(id: NodeId, bootEpoch: number): void {
    const entry = this.#entry(id);
    if (bootEpoch <= entry.bootEpoch) return;
    entry.bootEpoch = bootEpoch;
    this.#changed = true;
  }

  /** A member was admitted with this start. */
  noteStart(id: NodeId, start: Start): void {
    const entry = this.#entry(id);
    const [bootEpoch, startId] = start;
    if (entry.start !== undefined && entry.start[0] >= bootEpoch && entry.start[1] === startId) return;
    entry.start = start;
    this.#changed = true;
    this.#isUrgent = true;
  }

  /** This start was on a copy of the member's data directory. */
  noteCopy(id: NodeId, startId: string): void {
    const entry = this.#entry(id);
    if (entry.copies.includes(startId)) return;
    entry.copies = [...entry.copies, startId].slice(-MAX_COPIES);
    // This node has met the copy before the member, and has admitted it.
    if (entry.start?.[1] === startId) {
      entry.start = undefined;
      entry.bootEpoch = 0;
    }
    this.#changed = true;
    this.#isUrgent = true;
  }

  copies(): readonly (readonly [id: NodeId, startId: string])[] {
    return [...this.#peers].flatMap(([id, { copies }]) => copies.map((startId) => [id, startId] as const));
  }

  /**
   * The member's log matches up to `index`, and that entry is committed: min(match, commit). While
   * the member keeps its disk, this index never falls.
   */
  noteIndex(id: NodeId, index: number): void {
    const entry = this.#entry(id);
    if (index <= entry.index) return;
    entry.index = index;
    this.#changed = true;
  }

  /** The member was removed for good. */
  forget(id: NodeId): void {
    if (this.#peers.delete(id)) this.#changed = true;
  }

  /**
   * Stages changes for the store's next commit, synced or not. Does nothing within a second of the
   * last time, unless there is a new start. Returns true if something was staged. `nowMs`: by a
   * monotonic clock.
   */
  stage(nowMs: number): boolean {
    if (!this.#changed || (!this.#isUrgent && nowMs - this.#stagedMs < WRITE_EVERY_MS)) return false;
    this.#changed = false;
    this.#isUrgent = false;
    this.#stagedMs = nowMs;
    const record: Record<string, PeerRecord> = {};
    for (const [id, entry] of this.#peers) record[id] = recordOf(entry);
    this.#records.set(RECORD, record);
    return true;
  }

  #entry(id: NodeId): Entry {
    return this.#peers.getOrInsertComputed(id, () => newEntry(0));
  }
}

function newEntry(bootEpoch: number): Entry {
  return { bootEpoch, start: undefined, copies: [], index: 0 };
}

function recordOf({ bootEpoch, start, copies, index }: Entry): PeerRecord {
  return {
    bootEpoch,
    ...(start === undefined ? {} : { start }),
    ...(copies.length === 0 ? {} : { copies }),
    indexes: index === 0 ? {} : { [GROUP]: index },
  };
}
