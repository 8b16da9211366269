/** Query is one running query: its search, the records found, and its result. */
import { compareRecords } from './record.ts';
import type { Search } from './search.ts';
import type {
  Contact,
  DhtId,
  Outcome,
  QueryId,
  QueryKind,
  QueryResult,
  QueryStep,
  RecordKind,
  SignedRecord,
  StoreRefusal,
} from './types.ts';

/** Kinds of look-ups that the core makes for its own upkeep. They emit no result. */
export type UpkeepKind = 'join' | 'refresh' | 'republish' | 'replicate';

export interface QueryPlan {
  readonly kind: QueryKind | UpkeepKind;
  readonly key: DhtId;
  /** Record to store at the k closest nodes once they are found. */
  readonly record: SignedRecord | null;
  readonly paths: number;
  readonly trace: boolean;
  readonly deadlineMs: number;
  readonly maxRequests: number;
}

export class Query {
  readonly id: QueryId;
  readonly plan: QueryPlan;
  readonly search: Search;
  readonly startedMs: number;
  /** Deadline of the current phase. */
  deadlineAtMs: number;
  phase: 'searching' | 'storing' | 'over' = 'searching';
  /** Outcome of the search. */
  outcome: Outcome = 'complete';
  /** Number of pending requests of the current phase. */
  waiting = 0;
  requests = 0;
  /** Answers received by the search. */
  answers = 0;
  /** Number of slow requests of the search. */
  slow = 0;
  failures = 0;
  /** Nodes to which the record has not been sent yet. */
  storeAt: Contact[] = [];
  stored = 0;
  readonly refused: Partial<Record<StoreRefusal, number>> = {};
  /** Verified records by provider. For `get`: only the newest record, under the empty name. */
  readonly #records = new Map<string, SignedRecord>();
  #steps = 0;

  constructor(id: QueryId, plan: QueryPlan, search: Search, nowMs: number) {
    this.id = id;
    this.plan = plan;
    this.search = search;
    this.startedMs = nowMs;
    this.deadlineAtMs = nowMs + plan.deadlineMs;
  }

  /** Kind of the records that the query asks for; null if it looks for nodes. */
  get recordKind(): RecordKind | null {
    const { kind } = this.plan;
    return kind === 'get' ? 'value' : kind === 'findProviders' ? 'provider' : null;
  }

  get records(): readonly SignedRecord[] {
    return [...this.#records.values()];
  }

  get recordCount(): number {
    return this.#records.size;
  }

  /** Returns the record that `record` would replace if it is newer. */
  existing(record: SignedRecord): SignedRecord | undefined {
    return this.#records.get(this.#nameOf(record));
  }

  /** Adds a record, which must be verified. */
  gather(record: SignedRecord): void {
    const existing = this.existing(record);
    if (existing === undefined || compareRecords(record, existing) > 0) this.#records.set(this.#nameOf(record), record);
  }

  /** Removes the records that have expired by this wall-clock time. */
  expire(wallMs: number): void {
    for (const [name, { notAfter }] of this.#records) if (notAfter <= wallMs) this.#records.delete(name);
  }

  step(step: Omit<QueryStep, 'type' | 'query' | 'step'>): QueryStep {
    this.#steps += 1;
    return { type: 'step', query: this.id, step: this.#steps, ...step };
  }

  result(kind: QueryKind, nowMs: number): QueryResult {
    const closest = this.search.closest();
    return {
      type: 'result',
      query: this.id,
      kind,
      key: this.plan.key,
      outcome: this.outcome,
      closest: closest.map(({ contact }) => contact),
      records: this.records,
      stored: this.stored,
      refused: this.refused,
      cost: {
        requests: this.requests,
        failures: this.failures,
        hops: closest[0]?.depth ?? 0,
        elapsedMs: nowMs - this.startedMs,
      },
    };
  }

  #nameOf(record: SignedRecord): string {
    return this.plan.kind === 'get' ? '' : record.peerId;
  }
}
