/**
 * RecordStore has the records of one kind that this node keeps for others: the newest for each key,
 * or for each key and provider. It is limited per record, per signer, per key and in total. So no
 * peer can fill the memory of a node or crowd out the records of others. When the store is full,
 * an orphan is evicted, or else the record furthest from this node, which other nodes keep too.
 */
import { compareDistance, idText } from './id.ts';
import { compareRecords, sameRecord } from './record.ts';
import type { DhtId, DhtTuning, PeerProcess, RecordKind, SignedRecord, StoreRefusal } from './types.ts';

export interface Held {
  readonly record: SignedRecord;
  /**
   * Expiry on the monotonic clock, computed from the remaining lifetime on arrival. So a jump of
   * the wall clock makes no record immortal.
   */
  readonly expiresMs: number;
  /**
   * Latest expiry of this value and of the values that it has replaced. Nodes that are no longer
   * among the closest still have those, so until then an expired value stays as a tombstone.
   */
  readonly keptUntilMs: number;
  /** Time of the next replication, unless another node replicates the record before. */
  replicateMs: number;
  /** Other processes that have the record, as far as this node knows (hand-over.ts). */
  holders: readonly PeerProcess[];
  /** Number of processes to which this node has begun to send the record, and that lack it. */
  owedTo: number;
  /** Latest run of the signer that knows of the record. */
  signerEpoch: number;
  /** Time since which the record is an orphan; null if it is none. */
  orphanedMs: number | null;
}

interface Share {
  records: number;
  bytes: number;
}

type StoreTuning = Pick<
  DhtTuning,
  'maxRecords' | 'maxStoredBytes' | 'maxRecordsPerPeer' | 'maxBytesPerPeer' | 'maxProvidersPerKey'
>;

export class RecordStore {
  readonly #kind: RecordKind;
  readonly #self: DhtId;
  readonly #tuning: StoreTuning;
  readonly #byKey = new Map<string, Held[]>();
  readonly #shares = new Map<string, Share>();
  #records = 0;
  #bytes = 0;

  constructor(kind: RecordKind, self: DhtId, tuning: StoreTuning) {
    this.#kind = kind;
    this.#self = self;
    this.#tuning = tuning;
  }

  get size(): number {
    return this.#records;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Returns the live records and the tombstones. */
  find(key: DhtId, nowMs: number): readonly SignedRecord[] {
    const held = this.#byKey.get(idText(key));
    return held === undefined ? [] : held.filter(({ keptUntilMs }) => keptUntilMs > nowMs).map(({ record }) => record);
  }

  /** Returns the stored record that `record` replaces if it is newer. */
  existing(record: SignedRecord): Held | undefined {
    return this.#byKey.get(idText(record.key))?.find((held) => this.#replaces(held.record, record));
  }

  /** Returns why the record would be refused, or null. Makes only checks that cost nothing. */
  refusal(record: SignedRecord, nowMs: number): StoreRefusal | null {
    const existing = this.existing(record);
    if (existing !== undefined && existing.keptUntilMs > nowMs && compareRecords(record, existing.record) < 0)
      return 'older';
    const { maxRecordsPerPeer, maxBytesPerPeer, maxProvidersPerKey, maxRecords, maxStoredBytes } = this.#tuning;
    const bytes = record.value.length;
    const share = this.#shares.get(record.peerId);
    const own = existing?.record.peerId === record.peerId ? existing.record : null;
    const ownRecords = (share?.records ?? 0) - (own === null ? 0 : 1);
    const ownBytes = (share?.bytes ?? 0) - (own?.value.length ?? 0);
    if (ownRecords + 1 > maxRecordsPerPeer || ownBytes + bytes > maxBytesPerPeer) return 'peer-limit';
    if (existing === undefined) {
      const shelf = this.#byKey.get(idText(record.key))?.length ?? 0;
      if (this.#kind === 'provider' && shelf >= maxProvidersPerKey) return 'full';
    }
    const isFull =
      this.#records + (existing === undefined ? 1 : 0) > maxRecords ||
      this.#bytes + bytes - (existing?.record.value.length ?? 0) > maxStoredBytes;
    if (!isFull) return null;
    const furthest = this.#furthest(existing);
    // Only one record is evicted for a new one, so it has to be large enough.
    const makesRoom =
      furthest !== null &&
      compareDistance(this.#self, record.key, furthest.record.key) < 0 &&
      this.#bytes + bytes - (existing?.record.value.length ?? 0) - furthest.record.value.length <= maxStoredBytes;
    return makesRoom ? null : 'full';
  }

  /** Stores a record that `refusal` has accepted. Returns null if it was stored before. */
  keep(record: SignedRecord, expiresMs: number, replicateMs: number): Held | null {
    const existing = this.existing(record);
    if (existing !== undefined) {
      if (sameRecord(existing.record, record)) {
        existing.replicateMs = replicateMs;
        return null;
      }
      this.#drop(existing);
    }
    if (this.isFullFor(record)) {
      const furthest = this.#furthest(undefined);
      if (furthest !== null) this.#drop(furthest);
    }
    const text = idText(record.key);
    const shelf = this.#byKey.get(text);
    const keptUntilMs = this.#kind === 'value' ? Math.max(expiresMs, existing?.keptUntilMs ?? expiresMs) : expiresMs;
    const held: Held = {
      record,
      expiresMs,
      keptUntilMs,
      replicateMs,
      holders: [],
      owedTo: 0,
      signerEpoch: 1,
      orphanedMs: null,
    };
    if (shelf === undefined) this.#byKey.set(text, [held]);
    else shelf.push(held);
    this.#count(record, 1);
    return held;
  }

  expire(nowMs: number): void {
    this.remove(({ keptUntilMs }) => keptUntilMs <= nowMs);
  }

  /** Removes the matching records: those of one key, or of all keys. */
  remove(matches: (held: Held) => boolean, key?: DhtId): void {
    const all = key === undefined ? [...this.held()] : (this.#byKey.get(idText(key)) ?? []);
    for (const held of all.filter(matches)) this.#drop(held);
  }

  /** Returns true if one more record of this size exceeds a total limit. */
  isFullFor({ value }: SignedRecord): boolean {
    return this.#records >= this.#tuning.maxRecords || this.#bytes + value.length > this.#tuning.maxStoredBytes;
  }

  *held(): Generator<Held> {
    for (const shelf of this.#byKey.values()) yield* shelf;
  }

  #replaces(kept: SignedRecord, record: SignedRecord): boolean {
    return this.#kind === 'value' || kept.peerId === record.peerId;
  }

  #furthest(except: Held | undefined): Held | null {
    let furthest: Held | null = null;
    for (const held of this.held()) {
      if (held === except) continue;
      if (furthest === null || compareDistance(this.#self, held.record.key, furthest.record.key) > 0) furthest = held;
    }
    return furthest;
  }

  #drop(held: Held): void {
    const text = idText(held.record.key);
    const shelf = this.#byKey.get(text) ?? [];
    if (shelf.length <= 1) this.#byKey.delete(text);
    else shelf.splice(shelf.indexOf(held), 1);
    this.#count(held.record, -1);
  }

  #count({ peerId, value }: SignedRecord, sign: 1 | -1): void {
    this.#records += sign;
    this.#bytes += sign * value.length;
    const share = this.#shares.get(peerId) ?? { records: 0, bytes: 0 };
    share.records += sign;
    share.bytes += sign * value.length;
    if (share.records === 0) this.#shares.delete(peerId);
    else this.#shares.set(peerId, share);
  }
}
