/**
 * DhtState is shared by the parts of the core: contacts, stored records, pending requests, and
 * effects.
 */
import type { Entry } from './bucket.ts';
import { equalBytes } from '../base/bytes.ts';
import { compareDistance } from './id.ts';
import { recordBytes, sameRecord, type UnsignedRecord } from './record.ts';
import { RecordStore, type Held } from './record-store.ts';
import { Requests, type Pending } from './requests.ts';
import { RoutingTable } from './routing-table.ts';
import { tuningOf } from './tuning.ts';
import type {
  Contact,
  DhtEffect,
  DhtId,
  DhtOptions,
  DhtTuning,
  PeerProcess,
  RecordKind,
  DhtRefusal,
  SignedRecord,
  StoreRefusal,
} from './types.ts';

/** Unanswered requests after which a contact gets no more records, although it is vouched for. */
const DOUBT_FAILURES = 3;
/** Time from its first record in which a new process gets the others. */
const NEW_PROCESS_MS = 5000;
/** Up to this number of other holders, a new process offers them each record that it gets. */
const FEW_HOLDERS = 4;
/** Pause between two searches of a full store for records that can go. Each looks at all. */
const SWEEP_EVERY_MS = 1000;

/**
 * Number of consecutive unanswered requests after which a contact without a replacement is removed.
 */
const FORGET_FAILURES = 5;

export class DhtState {
  readonly options: DhtOptions;
  readonly tuning: DhtTuning;
  readonly id: DhtId;
  readonly table: RoutingTable;
  readonly requests: Requests;
  readonly stores: Readonly<Record<RecordKind, RecordStore>>;
  readonly refused: Partial<Record<DhtRefusal, number>> = {};
  readonly counts = {
    requestsSent: 0,
    answersSent: 0,
    answersReceived: 0,
    timeouts: 0,
    evicted: 0,
    signaturesChecked: 0,
  };
  nowMs = 0;
  /** Time of the last answer from any node. */
  answeredMs = 0;
  /** Time of the first change of the peers that no hand-over has followed; Infinity for none. */
  peersChangedMs = Infinity;
  readonly #processes = new WeakMap<Entry, PeerProcess>();
  readonly #sweptMs = { value: -Infinity, provider: -Infinity };
  #firstRecordMs: number | null = null;
  #effects: DhtEffect[] = [];

  constructor(options: DhtOptions) {
    this.options = options;
    this.tuning = tuningOf(options.tuning);
    this.id = options.idOf(options.peerId);
    this.table = new RoutingTable(this.id, this.tuning);
    this.requests = new Requests(this.tuning, Math.floor(options.random() * 2 ** 32));
    this.stores = {
      value: new RecordStore('value', this.id, this.tuning),
      provider: new RecordStore('provider', this.id, this.tuning),
    };
  }

  /** Sets the time. If the clock goes back, the time stands still. */
  clock(nowMs: number): void {
    if (nowMs > this.nowMs) this.nowMs = nowMs;
  }

  emit(effect: DhtEffect): void {
    this.#effects.push(effect);
  }

  takeEffects(): readonly DhtEffect[] {
    const effects = this.#effects;
    if (effects.length > 0) this.#effects = [];
    return effects;
  }

  refuse(reason: DhtRefusal): void {
    this.refused[reason] = (this.refused[reason] ?? 0) + 1;
  }

  /** Returns true if the contact is another node and its id belongs to its peer id. */
  isGenuine(contact: Contact): boolean {
    if (contact.peerId === this.options.peerId) return false;
    if (equalBytes(this.options.idOf(contact.peerId), contact.id)) return true;
    this.refuse('forged-contact');
    return false;
  }

  /**
   * Updates a contact that sent a message. If its bucket is full, the least recently seen contact
   * is pinged, so that the new one gets a chance (§2.2).
   */
  updateContact(contact: Contact): void {
    const entry = this.table.find(contact.id, contact.peerId);
    // A node that leaves still sends messages, and must not enter the table again by them.
    if (entry === undefined && this.epochOf(contact.peerId) === null) return;
    const hadFailed = (entry?.failures ?? 0) > 0;
    const result = this.table.update(contact, this.nowMs);
    if (result === 'added' || hadFailed) this.peersChanged();
    if (result !== 'waiting') return;
    const oldest = this.table.bucketOf(contact.id)?.entries[0];
    if (oldest !== undefined && this.nowMs - oldest.lastSeenMs >= this.tuning.pingIdleMs) this.probe(oldest);
  }

  peersChanged(): void {
    if (this.stores.value.size + this.stores.provider.size === 0) return;
    this.peersChangedMs = Math.min(this.peersChangedMs, this.nowMs);
  }

  epochOf(peerId: string): number | null {
    return this.options.epochOf === undefined ? 1 : this.options.epochOf(peerId);
  }

  isOrphan(record: SignedRecord): boolean {
    return this.options.isOrphan?.(record) === true;
  }

  /**
   * Returns the other running processes among the k closest to a key. `withDoubtful`: also those
   * that have missed a request or two, if the driver vouches for them.
   */
  closestProcesses(key: DhtId, { withDoubtful = false } = {}): PeerProcess[] {
    const closest = this.table.closest(key, this.tuning.k);
    if (closest.length === this.tuning.k && this.isAmong(closest, key)) closest.pop();
    const processes: PeerProcess[] = [];
    for (const contact of closest) {
      const entry = this.table.find(contact.id, contact.peerId) as Entry;
      const epoch = this.epochOf(contact.peerId);
      const mayAnswer =
        entry.failures === 0 ||
        (withDoubtful && entry.failures < DOUBT_FAILURES && this.options.vouches?.(contact.peerId) === true);
      if (epoch === null || !mayAnswer) continue;
      let run = this.#processes.get(entry);
      if (run?.epoch !== epoch) this.#processes.set(entry, (run = { contact, epoch }));
      run.contact = contact;
      processes.push(run);
    }
    return processes;
  }

  /**
   * Records an unanswered request. If a replacement waits, the contact is pinged once more at once.
   * Otherwise it is pinged from time to time and removed in the end (§4.1: after five requests). It
   * is removed only if another node has answered since its previous failure, so that a network
   * failure removes no contacts.
   */
  failed(contact: Contact): void {
    const bucket = this.table.bucketOf(contact.id);
    const entry = bucket?.find(contact.peerId);
    const isOnline = entry !== undefined && this.answeredMs > entry.failedMs;
    if (this.table.failed(contact, this.nowMs)) {
      this.counts.evicted += 1;
      return;
    }
    if (bucket === undefined || entry === undefined) return;
    if (entry.failures >= FORGET_FAILURES && isOnline) {
      bucket.remove(contact.peerId);
      this.counts.evicted += 1;
    } else if (bucket.replacements.length > 0) {
      this.probe(entry);
    }
  }

  /** Pings a contact, unless a ping is in flight or the driver vouches for it. */
  probe(entry: Entry): void {
    const { contact, failures } = entry;
    // A contact that failed is pinged nevertheless, because the driver may be wrong.
    if (failures === 0 && this.options.vouches?.(contact.peerId) === true) this.table.update(contact, this.nowMs);
    else if (!entry.pinged) entry.pinged = this.ping(entry.contact);
  }

  ping(contact: Contact): boolean {
    if (this.requests.isFull) return false;
    const { rpc } = this.request(contact, 'Ping', null, null);
    this.emit({ type: 'send', to: contact, message: { type: 'Ping', rpc } });
    return true;
  }

  /** Registers a request, which the caller sends. There must be room for it. */
  request(to: Contact, asked: Pending['asked'], query: Pending['query'], search: Pending['search']): Pending {
    this.counts.requestsSent += 1;
    return this.requests.add(to, asked, query, search, this.nowMs);
  }

  /** Asks a node to store a record. Returns the id of the request, for which there must be room. */
  sendRecord(to: Contact, record: SignedRecord, query: Pending['query']): number {
    const { rpc } = this.request(to, 'Store', query, null);
    this.emit({ type: 'send', to, message: { type: 'Store', rpc, record } });
    return rpc;
  }

  /** Returns the stored records of a key that queries may find. */
  find(kind: RecordKind, key: DhtId): SignedRecord[] {
    return this.stores[kind].find(key, this.nowMs).filter((record) => !this.isGoneProvider(record));
  }

  isGoneProvider(record: SignedRecord): boolean {
    return record.kind === 'provider' && this.isOrphan(record);
  }

  sign(record: UnsignedRecord): SignedRecord {
    return { ...record, signature: this.options.sign(recordBytes(this.options.clusterId, record)) };
  }

  /** Returns why a record is refused, or null. Checks the signature last, since it is expensive. */
  refusalOf(record: SignedRecord): StoreRefusal | null {
    return this.contentRefusalOf(record) ?? (this.#isSigned(record) ? null : 'bad-signature');
  }

  /**
   * As `refusalOf`, without the signature. A stored record fails this if the clock was wrong. An
   * expired value passes, because it may be a tombstone.
   */
  contentRefusalOf(record: SignedRecord): StoreRefusal | null {
    const { maxRecordBytes, maxTtlMs, clockToleranceMs } = this.tuning;
    if (record.value.length > maxRecordBytes) return 'too-large';
    const leftMs = record.notAfter - this.options.wallMs();
    if (record.kind !== 'value' && this.#hasExpired(record)) return 'expired';
    if (leftMs > maxTtlMs + clockToleranceMs) return 'too-far-ahead';
    return this.options.accepts?.(record) === false ? 'not-accepted' : null;
  }

  #hasExpired({ notAfter }: SignedRecord): boolean {
    return notAfter - this.options.wallMs() <= -this.tuning.clockToleranceMs;
  }

  /** Stores a record, or returns why it is refused. */
  keep(record: SignedRecord): StoreRefusal | null {
    const store = this.stores[record.kind];
    const existing = store.existing(record);
    // The same record is often stored again; its signature was verified the first time.
    const isKnown = existing !== undefined && existing.expiresMs > this.nowMs && sameRecord(existing.record, record);
    const refused = isKnown ? null : this.#admit(record);
    if (refused !== null) {
      this.refuse(refused);
      return refused;
    }
    const leftMs = record.notAfter - this.options.wallMs();
    const held = store.keep(record, this.nowMs + leftMs, this.nowMs + this.replicateDelayMs());
    if (held !== null) this.#noteHolders(held);
    return null;
  }

  /**
   * Takes the k closest for holders, since the sender gives the record to them all. In a rolling
   * restart, the sender may stop first. Among few nodes each copy counts, so a new process checks.
   */
  #noteHolders(held: Held): void {
    const closest = this.closestProcesses(held.record.key);
    const isNew = this.nowMs - (this.#firstRecordMs ??= this.nowMs) < NEW_PROCESS_MS;
    if (isNew && closest.length <= FEW_HOLDERS && held.record.peerId !== this.options.peerId) this.peersChanged();
    else held.holders = closest;
  }

  /** Returns why a new record is refused. Records that are of no use any more give way to it. */
  #admit(record: SignedRecord): StoreRefusal | null {
    if (this.#hasExpired(record)) return 'expired';
    const { kind, key } = record;
    const store = this.stores[kind];
    const isSpent = (held: Held): boolean => held.expiresMs <= this.nowMs || this.isOrphan(held.record);
    const refused = store.refusal(record, this.nowMs);
    if (refused === 'older') {
      // A record from a time when the clock was ahead would win against all later records.
      const existing = store.existing(record) as Held;
      if (this.contentRefusalOf(existing.record) === null) return refused;
      store.remove((held) => held === existing, key);
    } else if (refused === null && !store.isFullFor(record)) return this.refusalOf(record);
    else if (this.nowMs - this.#sweptMs[kind] < SWEEP_EVERY_MS) store.remove(isSpent, key);
    else {
      this.#sweptMs[kind] = this.nowMs;
      store.remove(isSpent);
    }
    return store.refusal(record, this.nowMs) ?? this.refusalOf(record);
  }

  /**
   * Returns the delay until the next replication. It is random, so that one of the nodes that keep
   * a record comes first and saves the others the work (§2.5).
   */
  replicateDelayMs(): number {
    return this.tuning.replicateIntervalMs * (1 + 0.25 * this.options.random());
  }

  /** Returns true if this node is one of the k closest, given the `closest` other nodes. */
  isAmong(closest: readonly Contact[], key: DhtId): boolean {
    const last = closest[this.tuning.k - 1];
    return last === undefined || compareDistance(key, this.id, last.id) < 0;
  }

  isCloser(key: DhtId, contact: Contact): boolean {
    return compareDistance(key, this.id, contact.id) < 0;
  }

  #isSigned(record: SignedRecord): boolean {
    this.counts.signaturesChecked += 1;
    return this.options.verify(record.peerId, recordBytes(this.options.clusterId, record), record.signature);
  }
}
