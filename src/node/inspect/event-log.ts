/**
 * Keeps the last events of this node in ring buffers. Each kind has its own, so that a busy lock
 * does not push out the last election. Events get their final form when they are read, because most
 * of them never are.
 */
import type { ClusterEvent, EventKind } from '../../api/inspect.ts';

/** Limits on the events of each kind, 1,000 in all. */
const CAPACITY: Readonly<Record<EventKind, number>> = { leader: 200, member: 200, service: 300, lock: 300 };

export const EVENT_KINDS = Object.keys(CAPACITY) as readonly EventKind[];

type Detail = ClusterEvent['detail'];

interface Recorded {
  readonly id: number;
  readonly key: string;
  readonly timeMs: number;
  readonly subject: string;
  readonly detail: () => Detail;
}

export interface EventQuery {
  readonly after: number | null;
  readonly kind: EventKind | null;
  readonly limit: number;
}

export class EventLog {
  readonly #node: string;
  readonly #rings = new Map(EVENT_KINDS.map((kind) => [kind, [] as Recorded[]]));
  /** Next position in each ring that is full. */
  readonly #next = new Map(EVENT_KINDS.map((kind) => [kind, 0]));
  #lastId = 0;

  constructor(node: string) {
    this.#node = node;
  }

  get lastId(): number {
    return this.#lastId;
  }

  /** `key`: equal on all nodes for the same change, and for no other one. */
  add(kind: EventKind, key: string, timeMs: number, subject: string, detail: () => Detail): void {
    // Microseconds since the epoch, and always growing. So a reader can continue at another node,
    // whose events have about the same ids. Clocks differ, so only the key is exact.
    this.#lastId = Math.max(this.#lastId + 1, Math.round(timeMs) * 1000);
    const event = { id: this.#lastId, key, timeMs: Math.round(timeMs), subject, detail };
    const ring = this.#rings.get(kind)!;
    if (ring.length < CAPACITY[kind]) {
      ring.push(event);
      return;
    }
    const next = this.#next.get(kind)!;
    ring[next] = event;
    this.#next.set(kind, (next + 1) % ring.length);
  }

  /** Oldest first. Without `after` the newest ones, else the first ones after it. */
  read({ after, kind, limit }: EventQuery): ClusterEvent[] {
    const found: (Recorded & { readonly kind: EventKind })[] = [];
    for (const each of kind === null ? EVENT_KINDS : [kind]) {
      for (const event of this.#rings.get(each)!) {
        if (after === null || event.id > after) found.push({ ...event, kind: each });
      }
    }
    found.sort((left, right) => left.id - right.id);
    const page = after === null ? found.slice(-limit) : found.slice(0, limit);
    return page.map(({ id, key, timeMs, kind: of, subject, detail }) => {
      return { id, key, timeMs, node: this.#node, kind: of, subject, detail: detail() };
    });
  }
}
