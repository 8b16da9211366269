/**
 * HandOver gives records to the processes that should have them and do not (§2.5).
 *
 * Records are in memory only. If three nodes restart one by one, each new process must get all
 * records before the last old process ends. The same holds for a node that joins, returns from a
 * partition, or becomes one of the k closest because another has gone.
 *
 * So a stored record notes the processes that have it: at first the k closest when it arrived.
 * After a change of the peers, each record goes to those of the k closest that it does not note.
 * Twenty holders need not all send it: only the closest two that still run do, and its signer.
 */
import type { Held } from './record-store.ts';
import type { DhtState } from './state.ts';
import type { Contact, PeerProcess, StoreRefusal } from './types.ts';

/** Changes of the peers within this time share one pass over the records. */
const SETTLE_MS = 100;
/** First and longest pause after a request without an answer. It doubles with each retry. */
const RETRY_MS = 1000;
const MAX_RETRY_MS = 60_000;
/** Holders that send a record. One of them may have died unnoticed. */
const SENDERS = 2;
/** Records looked at in one tick, which takes a few milliseconds. */
const RECORDS_PER_TICK = 256;
/** Unanswered records for one process. The largest records then fill a third of a link's queue. */
const WINDOW = 64;
/** Refusals that end when a clock is corrected. The next pass offers the record again. */
const BY_CLOCK: ReadonlySet<StoreRefusal | null> = new Set(['expired', 'too-far-ahead', 'not-accepted']);

/** Records on their way to one process. */
interface Transfer {
  readonly to: PeerProcess;
  readonly waiting: Set<Held>;
  readonly sent: Set<Held>;
  /** 1 until the first answer, so that a silent peer fails only one request. */
  window: number;
}

export class HandOver {
  readonly #state: DhtState;
  readonly #transfers = new Map<string, Transfer>();
  readonly #pending = new Map<number, { readonly transfer: Transfer; readonly held: Held }>();
  /** Records that the current pass has yet to look at. */
  #pass: Held[] = [];
  #stepMs = 0;
  #retryMs = Infinity;
  #pauseMs = RETRY_MS;

  constructor(state: DhtState) {
    this.#state = state;
  }

  nextMs(): number {
    return this.#pass.length > 0 ? this.#stepMs : Math.min(this.#state.peersChangedMs + SETTLE_MS, this.#retryMs);
  }

  tick(): void {
    const state = this.#state;
    if (state.nowMs < this.nextMs()) return;
    if (this.#pass.length === 0) {
      this.#pauseMs = state.peersChangedMs === Infinity ? Math.min(2 * this.#pauseMs, MAX_RETRY_MS) : RETRY_MS;
      state.peersChangedMs = Infinity;
      if (this.#retryMs <= state.nowMs) this.#retryMs = Infinity;
      this.#pass = [...state.stores.value.held(), ...state.stores.provider.held()];
    }
    this.#stepMs = state.nowMs + 1;
    for (const held of this.#pass.splice(-RECORDS_PER_TICK)) this.#place(held);
    this.#pump();
  }

  /** Handles the answer to a request. Ignores the requests of other parts. */
  stored(rpc: number, refused: StoreRefusal | null): void {
    const request = this.#pending.get(rpc);
    if (request === undefined) return;
    this.#pending.delete(rpc);
    const { held, transfer } = request;
    transfer.sent.delete(held);
    transfer.window = WINDOW;
    if (!BY_CLOCK.has(refused)) {
      const { to } = transfer;
      held.holders = [...held.holders, to];
      held.owedTo = Math.max(0, held.owedTo - 1);
      if (to.contact.peerId === held.record.peerId) held.signerEpoch = to.epoch;
    }
    this.#pump();
  }

  /** Handles a request without an answer. Ignores the requests of other parts. */
  failed(rpc: number): void {
    const request = this.#pending.get(rpc);
    if (request === undefined) return;
    this.#pending.delete(rpc);
    const { held, transfer } = request;
    transfer.sent.delete(held);
    transfer.waiting.clear();
    transfer.window = 1;
    this.#retryLater();
  }

  #retryLater(): void {
    this.#retryMs = Math.min(this.#retryMs, this.#state.nowMs + this.#pauseMs);
  }

  #place(held: Held): void {
    const state = this.#state;
    const { record } = held;
    if (!this.#isCurrent(held) || state.isOrphan(record)) return;
    const closest = state.closestProcesses(record.key, { withDoubtful: true });
    held.holders = held.holders.filter((holder) => closest.includes(holder));
    const isOwn = record.peerId === state.options.peerId;
    const closer = held.holders.filter(({ contact }) => !state.isCloser(record.key, contact));
    // A sender finishes its work: those that got the record from it take the others for holders.
    if (!isOwn && held.owedTo === 0 && closer.length >= SENDERS) return;
    const lacking = closest.filter((to) => !held.holders.includes(to));
    held.owedTo = lacking.length;
    for (const to of lacking) this.#enqueue(to, held);
    if (isOwn || record.kind !== 'provider') return;
    // Only a new process of the signer can withdraw what its killed process had provided.
    const epoch = state.epochOf(record.peerId);
    if (epoch === null || epoch <= held.signerEpoch) return;
    const signer = closest.find(({ contact }) => contact.peerId === record.peerId);
    this.#enqueue(signer ?? { contact: this.#contactOf(record.peerId), epoch }, held);
  }

  /** Returns a contact without addresses. The driver knows those of a running peer. */
  #contactOf(peerId: string): Contact {
    return { id: this.#state.options.idOf(peerId), peerId, name: '', addresses: [] };
  }

  #enqueue(to: PeerProcess, held: Held): void {
    let transfer = this.#transfers.get(to.contact.peerId);
    if (transfer?.to.epoch !== to.epoch) {
      transfer = { to, waiting: new Set(), sent: new Set(), window: 1 };
      this.#transfers.set(to.contact.peerId, transfer);
    }
    if (!transfer.sent.has(held)) transfer.waiting.add(held);
  }

  #pump(): void {
    const state = this.#state;
    for (const [peerId, transfer] of this.#transfers) {
      const { to, waiting, sent } = transfer;
      for (const held of waiting) {
        if (sent.size >= transfer.window) break;
        // The other half is for queries.
        if (state.requests.size >= state.tuning.maxPendingRequests / 2) return this.#retryLater();
        waiting.delete(held);
        if (!this.#isCurrent(held)) continue;
        sent.add(held);
        this.#pending.set(state.sendRecord(to.contact, held.record, null), { transfer, held });
      }
      if (waiting.size + sent.size === 0) this.#transfers.delete(peerId);
    }
  }

  #isCurrent(held: Held): boolean {
    const { nowMs, stores } = this.#state;
    return held.expiresMs > nowMs && stores[held.record.kind].existing(held.record) === held;
  }
}
