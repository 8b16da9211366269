/**
 * DhtState is shared by the parts of the core: contacts, stored records, pending requests, and
 * effects.
 */
import type { Entry } from './bucket.ts';
import { equalBytes } from '../base/bytes.ts';
import { compareDistance } from './id.ts';
import { recordBytes, sameRecord } from './record.ts';
import type { UnsignedRecord } from './record.ts';
import { RecordStore } from './record-store.ts';
import { Requests } from './requests.ts';
import type { Pending } from './requests.ts';
import { RoutingTable } from './routing-table.ts';
import { tuningOf } from './tuning.ts';
import type {
  Contact,
  DhtEffect,
  DhtId,
  DhtOptions,
  DhtTuning,
  RecordKind,
  DhtRefusal,
  SignedRecord,
  StoreRefusal,
} from './types.ts';

const MAX_NEWCOMERS = 256;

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
  /**
   * Contacts added since the last round of upkeep. They may be among the nodes that have to keep
   * this node's records (§2.5).
   */
  readonly newcomers = new Map<string, Contact>();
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
    const result = this.table.update(contact, this.nowMs);
    if (result === 'known') return;
    if (result === 'added') {
      // Beyond this limit, new contacts get the records with the next replication.
      if (this.newcomers.size < MAX_NEWCOMERS) this.newcomers.set(contact.peerId, contact);
      return;
    }
    const oldest = this.table.bucketOf(contact.id)?.entries[0];
    if (oldest !== undefined && this.nowMs - oldest.lastSeenMs >= this.tuning.pingIdleMs) this.probe(oldest);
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

  sign(record: UnsignedRecord): SignedRecord {
    return { ...record, signature: this.options.sign(recordBytes(this.options.clusterId, record)) };
  }

  /** Returns why a record is refused, or null. Checks the signature last, since it is expensive. */
  refusalOf(record: SignedRecord): StoreRefusal | null {
    const { maxRecordBytes, maxTtlMs, clockToleranceMs } = this.tuning;
    if (record.value.length > maxRecordBytes) return 'too-large';
    const leftMs = record.notAfter - this.options.wallMs();
    if (leftMs <= -clockToleranceMs) return 'expired';
    if (leftMs > maxTtlMs + clockToleranceMs) return 'too-far-ahead';
    if (this.options.accepts?.(record) === false) return 'not-accepted';
    return this.#isSigned(record) ? null : 'bad-signature';
  }

  /** Stores a record, or returns why it is refused. */
  keep(record: SignedRecord): StoreRefusal | null {
    const store = this.stores[record.kind];
    const existing = store.existing(record);
    // The same record is often stored again; its signature was verified the first time.
    const isKnown = existing !== undefined && existing.expiresMs > this.nowMs && sameRecord(existing.record, record);
    const refused = isKnown ? null : (store.refusal(record, this.nowMs) ?? this.refusalOf(record));
    if (refused !== null) {
      this.refuse(refused);
      return refused;
    }
    const leftMs = record.notAfter + this.tuning.clockToleranceMs - this.options.wallMs();
    store.keep(record, this.nowMs + leftMs, this.nowMs + this.replicateDelayMs());
    return null;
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
