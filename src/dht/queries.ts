/**
 * Queries runs the look-ups: it asks the nodes that the searches choose, processes their answers,
 * stores records, and emits results.
 */
import { equalBytes } from '../base/bytes.ts';
import { log2Distance } from './id.ts';
import { LIMITS } from './limits.ts';
import { fail, type Candidate, type Path } from './path.ts';
import { Query, type QueryPlan, type UpkeepKind } from './query.ts';
import { compareRecords, sameRecord } from './record.ts';
import type { Pending } from './requests.ts';
import { Search } from './search.ts';
import type { DhtState } from './state.ts';
import type {
  Contact,
  DhtAnswer,
  Outcome,
  QueryId,
  QueryKind,
  QueryStep,
  SignedRecord,
  StoreRefusal,
} from './types.ts';

const UPKEEP: ReadonlySet<string> = new Set<UpkeepKind>(['join', 'refresh', 'republish', 'replicate']);
/** Contacts requested in addition to those that the share of silent nodes makes necessary. */
const MARGIN_CONTACTS = 4;
const NOTHING: readonly never[] = Object.freeze([]);

export class Queries {
  readonly #state: DhtState;
  readonly #running = new Map<QueryId, Query>();
  readonly #onOver: (query: Query) => void;
  #lastId = 0;
  #upkeep = 0;
  /** A query could not send because too many requests were pending. */
  #isStarved = false;

  constructor(state: DhtState, onOver: (query: Query) => void) {
    this.#state = state;
    this.#onOver = onOver;
  }

  /** Number of queries started by callers. */
  get size(): number {
    return this.#running.size - this.#upkeep;
  }

  get upkeepSize(): number {
    return this.#upkeep;
  }

  start(plan: QueryPlan): Query {
    const { table, tuning, nowMs } = this.#state;
    const seeds = table.closest(plan.key, tuning.k * Math.max(2, plan.paths));
    table.markLookedUp(plan.key, nowMs);
    const query = new Query(++this.#lastId, plan, new Search(plan.key, tuning.k, plan.paths, seeds), nowMs);
    this.#running.set(query.id, query);
    if (isUpkeep(query)) this.#upkeep += 1;
    const { recordKind } = query;
    if (recordKind !== null) {
      for (const record of this.#state.find(recordKind, plan.key)) {
        if (this.#state.contentRefusalOf(record) === null) query.gather(record);
      }
    }
    this.#pump(query);
    return query;
  }

  cancel(id: QueryId): boolean {
    const query = this.#running.get(id);
    if (query === undefined || isUpkeep(query)) return false;
    this.#close(query);
    return true;
  }

  tick(): void {
    const { nowMs, requests } = this.#state;
    for (let slow = requests.takeSlow(nowMs); slow !== null; slow = requests.takeSlow(nowMs)) {
      if (slow.search === null || slow.query === null) continue;
      slow.search.candidate.state = 'slow';
      slow.search.path.inFlight -= 1;
      slow.query.slow += 1;
      if (slow.query.phase === 'searching') this.#pump(slow.query);
    }
    for (const query of Array.from(this.#running.values())) {
      if (query.deadlineAtMs > nowMs) continue;
      if (query.phase === 'searching') this.#searched(query, 'deadline');
      else this.#finish(query);
    }
  }

  nextMs(): number {
    let next = Infinity;
    for (const { deadlineAtMs } of this.#running.values()) next = Math.min(next, deadlineAtMs);
    return next;
  }

  /** Handles the answer to a request, which is no longer pending. */
  onAnswer(pending: Pending, answer: DhtAnswer): void {
    const { query, search } = pending;
    if (query !== null && query.phase !== 'over') {
      if (search !== null) this.#found(query, search, pending, answer);
      else if (answer.type === 'Stored') this.#stored(query, pending, answer.refused);
    }
    this.#resumeStarved();
  }

  /** Handles a request that got no valid answer. */
  failed(pending: Pending, outcome: 'timeout' | 'failed'): void {
    const { query, search } = pending;
    if (query !== null && query.phase !== 'over') {
      query.failures += 1;
      if (search !== null) {
        fail(search.candidate);
        this.#countFinished(query, pending);
      }
      this.#trace(query, pending, { outcome, contacts: 0, fresh: 0, records: 0 });
      this.#ended(query, pending);
    }
    this.#resumeStarved();
  }

  #found(query: Query, search: NonNullable<Pending['search']>, pending: Pending, answer: DhtAnswer): void {
    const { path, candidate, count } = search;
    candidate.state = 'answered';
    query.answers += 1;
    this.#countFinished(query, pending);
    const named = answer.type === 'Nodes' || answer.type === 'Records' ? answer.contacts : NOTHING;
    const contacts = named.length > count ? named.slice(0, count) : named;
    const records = answer.type === 'Records' ? answer.records : NOTHING;
    const fresh = query.search.addContacts(path, candidate, contacts, (contact) => this.#state.isGenuine(contact));
    for (const record of records) this.#gather(query, candidate, record);
    this.#trace(query, pending, {
      outcome: 'answered',
      contacts: contacts.length,
      fresh,
      records: records.length,
    });
    this.#ended(query, pending);
  }

  #countFinished(query: Query, { search, isSlow }: Pending): void {
    if (isSlow) query.slow -= 1;
    else if (search !== null) search.path.inFlight -= 1;
  }

  /**
   * Accepts a record only if it matches the query, is newer than the known one, and has a valid
   * signature.
   */
  #gather(query: Query, from: Candidate, record: SignedRecord): void {
    const state = this.#state;
    if (record.kind !== query.recordKind || !equalBytes(record.key, query.plan.key)) {
      state.refuse('wrong-key');
      return;
    }
    if (state.isGoneProvider(record)) return;
    const existing = query.existing(record);
    const isNewer = existing === undefined || compareRecords(record, existing) > 0;
    if (!isNewer) {
      if (existing !== undefined && sameRecord(record, existing)) from.record = existing;
      return;
    }
    if (existing === undefined && query.recordCount >= state.tuning.maxProvidersPerKey) {
      state.refuse('full');
      return;
    }
    const refusal = state.refusalOf(record);
    if (refusal !== null) {
      state.refuse(refusal);
      return;
    }
    from.record = record;
    query.gather(record);
  }

  #stored(query: Query, pending: Pending, refused: Extract<DhtAnswer, { type: 'Stored' }>['refused']): void {
    countStore(query, refused);
    const outcome = refused === null ? 'answered' : 'refused';
    this.#trace(query, pending, { outcome, contacts: 0, fresh: 0, records: 0 });
    this.#ended(query, pending);
  }

  #ended(query: Query, pending: Pending): void {
    // Requests of the search that end after it do not count for the storing phase.
    if ((pending.search !== null) === (query.phase === 'searching')) query.waiting -= 1;
    this.#pump(query);
  }

  #pump(query: Query): void {
    if (query.phase === 'searching') this.#pumpSearch(query);
    if (query.phase === 'storing') this.#pumpStores(query);
  }

  #pumpSearch(query: Query): void {
    const { search, plan } = query;
    let isStarved = false;
    for (const path of search.paths) {
      while (path.inFlight < this.#state.tuning.alpha && query.requests < plan.maxRequests) {
        const candidate = path.next();
        if (candidate === null) break;
        if (this.#state.requests.isFull) {
          isStarved = true;
          break;
        }
        this.#ask(query, path, candidate);
      }
    }
    if (search.isOver) this.#searched(query, 'complete');
    else if (isStarved) this.#isStarved = true;
    else if (query.waiting === 0) this.#searched(query, 'exhausted');
  }

  #ask(query: Query, path: Path, candidate: Candidate): void {
    const { recordKind: kind, plan } = query;
    const asked = kind === null ? 'FindNode' : 'FindRecords';
    candidate.state = 'asked';
    candidate.tried = candidate.contact.addresses.length;
    path.inFlight += 1;
    query.waiting += 1;
    query.requests += 1;
    const count = this.#wanted(query);
    const { rpc } = this.#state.request(candidate.contact, asked, query, { path, candidate, count });
    this.#state.emit({
      type: 'send',
      to: candidate.contact,
      message:
        kind === null
          ? { type: 'FindNode', rpc, target: plan.key, count }
          : { type: 'FindRecords', rpc, kind, key: plan.key, count },
    });
  }

  /**
   * Returns the number of contacts to ask for: k, or more if nodes do not answer. Nodes near a key
   * know the same neighbours. If each names its k closest and a third of them are dead, the kth
   * living one is never named. Larger answers cost bytes, but no further requests.
   */
  #wanted({ answers, failures, slow }: Query): number {
    const { k } = this.#state.tuning;
    const silent = failures + slow;
    if (silent === 0) return k;
    return Math.min(LIMITS.contacts, k + MARGIN_CONTACTS + Math.ceil((2 * k * silent) / (answers + 1)));
  }

  #searched(query: Query, outcome: Outcome): void {
    const state = this.#state;
    const closest = query.search.closest();
    query.outcome = closest.length === 0 ? 'alone' : outcome;
    const { record } = query.plan;
    if (record === null) {
      query.expire(state.options.wallMs());
      if (outcome === 'complete' && query.plan.kind === 'get') this.#repair(query, closest);
      this.#finish(query);
      return;
    }
    query.phase = 'storing';
    query.waiting = 0;
    query.storeAt = closest.map(({ contact }) => contact);
    // The search may have used up the time, so storing gets its own.
    query.deadlineAtMs = Math.max(query.deadlineAtMs, state.nowMs + state.tuning.requestTimeoutMs);
    if (state.isAmong(query.storeAt, record.key)) {
      // This node is one of the k closest itself.
      if (query.storeAt.length === state.tuning.k) query.storeAt.pop();
      countStore(query, state.keep(record));
    }
    this.#pump(query);
  }

  #pumpStores(query: Query): void {
    const { record } = query.plan;
    while (record !== null && query.storeAt.length > 0) {
      if (this.#state.requests.isFull) {
        this.#isStarved = true;
        return;
      }
      const to = query.storeAt.shift() as Contact;
      query.waiting += 1;
      query.requests += 1;
      this.#state.sendRecord(to, record, query);
    }
    if (query.waiting === 0) this.#finish(query);
  }

  /**
   * Sends the newest record to those of the closest nodes that lack it. This replaces caching along
   * the path (§2.3), which would spread copies that are never renewed. So records that are read
   * often are complete, and no node serves an old one to save a hop or two.
   */
  #repair(query: Query, closest: readonly Candidate[]): void {
    const [newest] = query.records;
    if (newest === undefined) return;
    for (const { record, contact } of closest) {
      if (record !== null && compareRecords(record, newest) >= 0) continue;
      if (this.#state.requests.isFull) return;
      this.#state.sendRecord(contact, newest, null);
    }
  }

  #finish(query: Query): void {
    this.#close(query);
    const { kind } = query.plan;
    if (!isUpkeepKind(kind)) this.#state.emit(query.result(kind, this.#state.nowMs));
    this.#onOver(query);
  }

  #close(query: Query): void {
    query.phase = 'over';
    this.#running.delete(query.id);
    if (isUpkeep(query)) this.#upkeep -= 1;
  }

  #resumeStarved(): void {
    if (!this.#isStarved || this.#state.requests.isFull) return;
    this.#isStarved = false;
    for (const query of Array.from(this.#running.values())) if (query.phase !== 'over') this.#pump(query);
  }

  #trace(
    query: Query,
    { search, to, asked, sentMs }: Pending,
    what: Pick<QueryStep, 'outcome' | 'contacts' | 'fresh' | 'records'>,
  ): void {
    if (!query.plan.trace) return;
    const { nowMs } = this.#state;
    const distance = log2Distance(to.id, query.plan.key);
    const path = search?.path.index ?? 0;
    this.#state.emit(query.step({ path, peer: to, distance, asked, rttMs: nowMs - sentMs, ...what }));
  }
}

function countStore(query: Query, refused: StoreRefusal | null): void {
  if (refused === null) query.stored += 1;
  else query.refused[refused] = (query.refused[refused] ?? 0) + 1;
}

function isUpkeepKind(kind: QueryKind | UpkeepKind): kind is UpkeepKind {
  return UPKEEP.has(kind);
}

function isUpkeep(query: Query): boolean {
  return isUpkeepKind(query.plan.kind);
}
