/**
 * Events of one feed. Nothing is buffered for a slow reader: when it has room, it gets the newest
 * state of each topic that has changed since.
 */
import { Buffer } from 'node:buffer';

import { KvorumError } from '../../errors.ts';
import type { Permission } from '../../node/api/access/permission.ts';
import type { VisibleDetails } from '../../node/api/access/visible-details.ts';
import { encodeEvent, type EventSource } from '../request/event-stream.ts';
import type { FeedHub, FullStats } from './feed-hub.ts';
import type { Topic } from './topics.ts';

/** Topic as the stream names it in `event`, with its identity in the hub. */
export interface Subscription {
  readonly event: string;
  readonly id: string;
  readonly topic: Topic;
}

/** Position of a stream: its last event, and digests of the sent states. */
export interface Position {
  readonly event: number;
  /** Key of the event, which is the same on all nodes. */
  readonly key: string;
  readonly digests: readonly string[];
}

/** Events that a new stream begins with. */
const FIRST_EVENTS = 100;
/**
 * A resumed stream repeats the events of this time, in microseconds. The stream may have begun at
 * another node, and two nodes may record simultaneous changes in different orders. Equal ids do not
 * prove that the node is the same: events of locks and services have the same id on all nodes.
 */
const OVERLAP_US = 2_000_000;

export interface FeedStart {
  readonly subscriptions: readonly Subscription[];
  /** The stream has the topic `events`. */
  readonly events: boolean;
  /** First state of the topic `stats`, with all series; null without that topic. */
  readonly stats: FullStats | null;
  /** Position of an earlier stream with the same topics, null for none. */
  readonly position: Position | null;
  /** Permission of the reader for all topics; null if nothing restricts it. */
  readonly permission: Permission | null;
  readonly visible: VisibleDetails;
}

export class FeedSource implements EventSource {
  readonly #hub: FeedHub;
  readonly #subscriptions: readonly Subscription[];
  readonly #hasEvents: boolean;
  readonly #permission: Permission | null;
  readonly #visible: VisibleDetails;
  /** Numbers and digests of the last sent states, in the order of the subscriptions. */
  readonly #numbers: number[];
  readonly #digests: string[];
  /** Load with all series that is still to be sent. */
  #stats: FullStats | null;
  /** Last load with all series. */
  #full: FullStats | null;
  #lastEvent: number;
  #lastKey: string;
  /** An answer without events would not show where the stream is. */
  #isFirst: boolean;
  #turn = 0;
  #wake: (() => void) | null = null;
  #closed = false;

  constructor(hub: FeedHub, { subscriptions, events, stats, position, permission, visible }: FeedStart) {
    this.#hub = hub;
    this.#subscriptions = subscriptions;
    this.#hasEvents = events;
    this.#permission = permission;
    this.#visible = visible;
    this.#numbers = subscriptions.map(() => 0);
    this.#digests = subscriptions.map((_, i) => position?.digests[i] ?? '');
    this.#stats = stats;
    this.#full = stats;
    this.#isFirst = events && position === null;
    this.#lastEvent = events ? eventBefore(hub, position) : (position?.event ?? 0);
    this.#lastKey = position?.key ?? '';
  }

  take(): Buffer | null {
    this.#permission?.check();
    for (const { topic } of this.#subscriptions) if (topic.refusal !== null) throw topic.refusal;
    if (this.#hasEvents && this.#hub.events.refusal !== null) throw this.#hub.events.refusal;
    if (this.#stats !== null) {
      const { json } = this.#stats;
      this.#stats = null;
      return this.#frame('stats', json);
    }
    const events = this.#hasEvents ? this.#hub.events.after(this.#lastEvent) : [];
    if (events.length > 0 || this.#isFirst) {
      this.#isFirst = false;
      this.#lastEvent = events.at(-1)?.id ?? this.#lastEvent;
      this.#lastKey = events.at(-1)?.key ?? this.#lastKey;
      const shown = events.map((event) => this.#visible.event(event));
      return this.#frame('events', JSON.stringify({ events: shown, next: this.#lastEvent }));
    }
    // The search goes on behind the last sent topic, so that a busy one does not delay the others.
    for (let count = 0; count < this.#subscriptions.length; count++) {
      const at = this.#turn;
      this.#turn = (at + 1) % this.#subscriptions.length;
      const { event, topic } = this.#subscriptions[at]!;
      const { state } = topic;
      if (state === null || state.number === this.#numbers[at]) continue;
      this.#numbers[at] = state.number;
      if (state.digest === this.#digests[at]) continue;
      if (this.#full !== null && event === 'stats' && this.#hub.lacksSeries(this.#full)) {
        this.#readStats();
        continue;
      }
      this.#digests[at] = state.digest;
      return this.#frame(event, state.json);
    }
    return null;
  }

  onMore(wake: () => void): void {
    this.#wake = wake;
    this.#hub.onChange(wake);
  }

  heartbeatEvent(): null {
    return null;
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    if (this.#wake !== null) this.#hub.forget(this.#wake);
    for (const { id, topic } of this.#subscriptions) this.#hub.release(id, topic);
    if (this.#hasEvents) this.#hub.events.leave();
  }

  /** Sends all series in place of the current values. */
  #readStats(): void {
    const take = (stats: FullStats): void => {
      this.#stats = stats;
      this.#full = stats;
      this.#wake?.();
    };
    // After a failure, the values of the next second start another try.
    this.#hub.stats().then(take, () => undefined);
  }

  #frame(event: string, json: string): Buffer {
    const id = Buffer.from(JSON.stringify([this.#lastEvent, ...this.#digests, this.#lastKey])).toString('base64url');
    return encodeEvent(`id: ${id}\nevent: ${event}\ndata: ${json}\n\n`);
  }
}

/** Returns the id after which the events of a stream begin. */
function eventBefore({ events }: FeedHub, position: Position | null): number {
  const first = events.before(FIRST_EVENTS);
  if (position === null) return first;
  const { event, key } = position;
  const own = events.idOf(key);
  if (own === null) return Math.min(event, first);
  return Math.max(0, own - OVERLAP_US);
}

/**
 * Throws ERR_INVALID_ARGUMENT for text that is not the id of an event of a feed. `topics`: number
 * of topics of the stream that have digests.
 */
export function positionOf(id: string, topics: number): Position {
  let fields: unknown;
  try {
    fields = JSON.parse(Buffer.from(id, 'base64url').toString('utf8'));
  } catch {
    // Not JSON: refused below.
  }
  if (Array.isArray(fields)) {
    const [event, ...digests] = fields as unknown[];
    const areTexts = digests.every((digest) => typeof digest === 'string');
    if (Number.isSafeInteger(event) && areTexts) return { event: event as number, digests, key: digests[topics] ?? '' };
  }
  throw new KvorumError('ERR_INVALID_ARGUMENT', 'Last-Event-ID is not the id of an event of a feed', {
    details: { header: 'last-event-id' },
  });
}
