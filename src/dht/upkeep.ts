/**
 * Upkeep keeps this node connected and records alive. It joins the network and refreshes buckets
 * (§2.3), republishes own records, and replicates stored ones (§2.5). It runs only a few queries at
 * once, the most urgent first.
 */
import { randomIdAt } from './id.ts';
import type { Publication, Publications } from './publications.ts';
import type { Queries } from './queries.ts';
import type { Query, UpkeepKind } from './query.ts';
import type { Held } from './record-store.ts';
import type { DhtState } from './state.ts';
import type { DhtId, SignedRecord } from './types.ts';

/** Delay between two attempts to join. */
const JOIN_RETRY_MS = 5_000;
/** Maximum of that delay, which doubles after each attempt without an answer. */
const MAX_JOIN_RETRY_MS = 300_000;
/** Delay before a failed publication is repeated. */
const PUBLISH_RETRY_MS = 60_000;

export class Upkeep {
  readonly #state: DhtState;
  readonly #queries: Queries;
  readonly #publications: Publications;
  #isJoined = false;
  #isJoining = false;
  #isPumping = false;
  #joinStartedMs = -Infinity;
  #joinDelayMs = JOIN_RETRY_MS;
  #nextRoundMs: number;
  #selfLookedUpMs = -Infinity;
  /** Positions of the buckets to refresh. */
  readonly #refresh: number[] = [];
  #publish: Publication[] = [];
  #replicate: Held[] = [];

  constructor(state: DhtState, queries: Queries, publications: Publications) {
    this.#state = state;
    this.#queries = queries;
    this.#publications = publications;
    // A random phase, so that nodes that start together do not stay in step.
    this.#nextRoundMs = state.tuning.upkeepIntervalMs * (0.5 + 0.5 * state.options.random());
  }

  /** Earliest time of the next attempt to join. */
  get #joinMs(): number {
    return this.#joinStartedMs + this.#joinDelayMs;
  }

  get isJoined(): boolean {
    return this.#isJoined;
  }

  /** Joins the network through any known contact. */
  join(): void {
    const { nowMs, table } = this.#state;
    if (this.#isJoined || this.#isJoining || nowMs < this.#joinMs || table.isEmpty) return;
    // A driver that vouches for peers reports them all, so no look-up is needed.
    if (this.#state.options.vouches !== undefined && table.hasLive) {
      this.#isJoined = true;
      this.#selfLookedUpMs = nowMs;
      return;
    }
    this.#isJoining = true;
    this.#joinStartedMs = nowMs;
    this.#lookUpSelf('join');
  }

  /** Called when a reachable node was added: joins without waiting for the delay. */
  onContactAdded(): void {
    this.#joinDelayMs = JOIN_RETRY_MS;
    this.join();
  }

  /** Publishes the due records without waiting for the next round. */
  publishDue(): void {
    this.#publish = [...this.#publications.due(this.#state.nowMs)];
    this.#pump();
  }

  tick(): void {
    const { nowMs, tuning } = this.#state;
    this.join();
    if (nowMs >= this.#nextRoundMs) {
      this.#nextRoundMs = nowMs + tuning.upkeepIntervalMs;
      this.#round();
    }
    this.#pump();
  }

  nextMs(): number {
    if (this.#isJoined || this.#isJoining || this.#state.table.isEmpty) return this.#nextRoundMs;
    return Math.min(this.#nextRoundMs, Math.max(this.#joinMs, 0));
  }

  onQueryEnd(query: Query): void {
    this.#checkPublished(query);
    if (query.plan.kind === 'join') {
      this.#isJoining = false;
      if (query.outcome === 'alone') this.#joinDelayMs = Math.min(2 * this.#joinDelayMs, MAX_JOIN_RETRY_MS);
      else {
        this.#isJoined = true;
        this.#joinDelayMs = JOIN_RETRY_MS;
        for (const position of this.#state.table.farBuckets()) this.#addRefresh(position);
      }
    }
    this.#pump();
  }

  /**
   * Repeats a publication soon if no other node stores the record, unless other nodes refused it
   * for a newer one.
   */
  #checkPublished({ plan: { kind, key, record }, outcome, stored, refused }: Query): void {
    if (record === null || kind === 'replicate') return;
    const publication = this.#publications.get(record.kind, key);
    const isOut = outcome !== 'alone' && (stored > 0 || refused.older !== undefined);
    if (publication?.seq !== record.seq || isOut) return;
    publication.dueMs = Math.min(publication.dueMs, this.#state.nowMs + PUBLISH_RETRY_MS);
  }

  #round(): void {
    const { nowMs, stores, table, tuning } = this.#state;
    this.#expire();
    // All contacts are silent. Either this node was cut off or all others were; in both cases it
    // has to join again.
    if (this.#isJoined && !table.hasLive && !table.isEmpty) this.#isJoined = false;
    for (const entry of table.contactsToPing(nowMs - tuning.probeIdleMs)) this.#state.probe(entry);
    if (this.#isJoined) this.#addDueRefreshes();
    this.#publish = [...this.#publications.due(nowMs)];
    this.#replicate = [];
    for (const store of [stores.value, stores.provider]) {
      for (const held of store.held())
        if (held.replicateMs <= nowMs && held.orphanedMs === null) this.#replicate.push(held);
    }
  }

  #expire(): void {
    const { nowMs, stores, tuning } = this.#state;
    for (const store of [stores.value, stores.provider]) {
      store.expire(nowMs);
      for (const held of store.held())
        held.orphanedMs = this.#state.isOrphan(held.record) ? (held.orphanedMs ?? nowMs) : null;
      store.remove(({ orphanedMs }) => orphanedMs !== null && nowMs - orphanedMs >= tuning.providerTtlMs);
    }
  }

  #addDueRefreshes(): void {
    const { nowMs, table, tuning } = this.#state;
    const dueMs = nowMs - tuning.refreshIntervalMs;
    if (this.#selfLookedUpMs <= dueMs) this.#lookUpSelf('refresh');
    for (const position of table.farBuckets()) {
      if (table.lookedUpMs(position) <= dueMs) this.#addRefresh(position);
    }
  }

  #addRefresh(position: number): void {
    if (!this.#refresh.includes(position)) this.#refresh.push(position);
  }

  #pump(): void {
    // A query ends at once if no node is known, and calls this method again. The flag turns that
    // recursion into a loop.
    if (this.#isPumping) return;
    this.#isPumping = true;
    while (this.#queries.upkeepSize < this.#state.tuning.maxUpkeepQueries) {
      if (!this.#publishNext() && !this.#refreshNext() && !this.#replicateNext()) break;
    }
    this.#isPumping = false;
  }

  #publishNext(): boolean {
    const { nowMs } = this.#state;
    for (let next = this.#publish.shift(); next !== undefined; next = this.#publish.shift()) {
      const { kind, key, ttlMs } = next;
      // Withdrawn, or published again in the meantime.
      if (this.#publications.get(kind, key) !== next || next.dueMs > nowMs) continue;
      next.dueMs = nowMs + ttlMs / 3;
      this.#start('republish', key, this.signed(next));
      return true;
    }
    return false;
  }

  #refreshNext(): boolean {
    const position = this.#refresh.shift();
    if (position === undefined) return false;
    const { id, options } = this.#state;
    this.#start('refresh', randomIdAt(id, position, options.random), null);
    return true;
  }

  #replicateNext(): boolean {
    const { nowMs, stores, table, tuning } = this.#state;
    for (let next = this.#replicate.shift(); next !== undefined; next = this.#replicate.shift()) {
      const { record } = next;
      // Another node has replicated it, or it is no longer stored.
      if (next.replicateMs > nowMs || next.expiresMs <= nowMs || stores[record.kind].existing(record) !== next)
        continue;
      // A node that is no longer among the k closest replicates the record only this once.
      const isMine = this.#state.isAmong(table.closest(record.key, tuning.k), record.key);
      next.replicateMs = isMine ? nowMs + this.#state.replicateDelayMs() : Infinity;
      this.#start('replicate', record.key, record);
      return true;
    }
    return false;
  }

  signed({ kind, key, value, seq, ttlMs }: Publication): SignedRecord {
    const { peerId, wallMs } = this.#state.options;
    return this.#state.sign({ kind, key, value, seq, notAfter: Math.floor(wallMs()) + ttlMs, peerId });
  }

  #lookUpSelf(kind: 'join' | 'refresh'): void {
    this.#selfLookedUpMs = this.#state.nowMs;
    this.#start(kind, this.#state.id, null);
  }

  #start(kind: UpkeepKind, key: DhtId, record: SignedRecord | null): void {
    const { queryDeadlineMs, maxRequestsPerQuery } = this.#state.tuning;
    const plan = { kind, key, record, paths: 1, trace: false };
    this.#queries.start({ ...plan, deadlineMs: queryDeadlineMs, maxRequests: maxRequestsPerQuery });
  }
}
