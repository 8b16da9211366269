/** Recent events of the node, read once for all streams. Each stream has a position in them. */
import { clearInterval, setInterval } from 'node:timers';
import type { ClusterEvent, KvorumNode } from '../../api/kvorum-node.ts';
import type { KvorumError } from '../../errors.ts';
import { isRefusal } from './topics.ts';

const POLL_MS = 250;
const MAX_EVENTS = 1000;

export class RecentEvents {
  readonly #node: KvorumNode;
  readonly #changed: () => void;
  #events: readonly ClusterEvent[] = [];
  #next = 0;
  #refusal: KvorumError | null = null;
  #users = 0;
  /** Number of times that the last stream has ended. */
  #generation = 0;
  #timer: NodeJS.Timeout | null = null;
  #reading: Promise<void> | null = null;

  constructor(node: KvorumNode, changed: () => void) {
    this.#node = node;
    this.#changed = changed;
  }

  /** Resolves when there are events. Each caller owes a `leave`, also after an error. */
  async join(): Promise<void> {
    if (this.#users++ === 0) {
      this.#timer = setInterval(() => void this.#read().catch(() => undefined), POLL_MS).unref();
    }
    await this.#read();
  }

  leave(): void {
    if (--this.#users > 0) return;
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
    this.#events = [];
    this.#next = 0;
    // A read that is under way belongs to streams that have ended.
    this.#reading = null;
    this.#generation++;
  }

  /** Set while a member refuses this agent the events. */
  get refusal(): KvorumError | null {
    return this.#refusal;
  }

  /** Id of the newest event, 0 for none. */
  get newest(): number {
    return this.#events.at(-1)?.id ?? 0;
  }

  /** Events after this id. A reader that is far behind misses the oldest ones. */
  after(id: number): readonly ClusterEvent[] {
    if ((this.#events.at(-1)?.id ?? 0) <= id) return [];
    return this.#events.filter((event) => event.id > id);
  }

  /** Id of the event with this key, which another node may have recorded too. */
  idOf(key: string): number | null {
    return this.#events.findLast((event) => event.key === key)?.id ?? null;
  }

  /** Id before the last `count` events. */
  before(count: number): number {
    return (this.#events.at(-count - 1)?.id ?? (this.#events[0]?.id ?? 1) - 1) || 0;
  }

  /** Rejects if the node cannot answer. The next poll tries again. */
  #read(): Promise<void> {
    const generation = this.#generation;
    this.#reading ??= this.#readOnce().finally(() => {
      if (generation === this.#generation) this.#reading = null;
    });
    return this.#reading;
  }

  #refuse(error: KvorumError): void {
    this.#refusal = error;
    this.#events = [];
    this.#next = 0;
    this.#changed();
  }

  async #readOnce(): Promise<void> {
    const generation = this.#generation;
    const { events, next } = await this.#node.inspect
      .events(this.#next === 0 ? {} : { after: this.#next })
      .catch((error: unknown) => {
        if (isRefusal(error) && generation === this.#generation) this.#refuse(error);
        throw error;
      });
    if (generation !== this.#generation) return;
    this.#refusal = null;
    this.#next = next;
    if (events.length === 0) return;
    this.#events = [...this.#events, ...events].slice(-MAX_EVENTS);
    this.#changed();
  }
}
