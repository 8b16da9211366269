/**
 * UnhandledEvents decides about the events for which this instance has no handler: they are
 * skipped, delegated, or wait for a version. It reports each case that may need an operator once.
 */
import type { Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { KitContext } from '../../types.ts';
import type { RetryPolicy } from '../handler-options.ts';
import type { AttemptOutcome } from '../subscriber/parked-attempt.ts';
import type { ParkedEvent } from '../subscriber/progress.ts';
import type { Delegation } from './delegation.ts';
import type { HandledEvents } from './handled-events.ts';

/** Time after which events that wait for another version are reported. A restart takes less. */
const WAITING_MS = 60_000;
/** Time after which a topic that only other instances read is reported. A deploy takes less. */
const MISSING_TOPIC_MS = 600_000;

/** Another instance that has the handler of an event. */
export interface RemoteHandler {
  readonly policy: RetryPolicy;
  /** Resolves with null if the outcome is unknown. */
  attempt(event: ParkedEvent): Promise<AttemptOutcome | null>;
}

export class UnhandledEvents {
  readonly #context: KitContext;
  readonly #handled: HandledEvents;
  readonly #handledInCells: ReadonlySet<HandledEvents>;
  readonly #delegation: Delegation;
  /** Time at which each present problem is reported, by its message. Infinity: it was reported. */
  #due = new Map<string, number>();

  /** `handledInCells`: `handled`, and the same of the other cells. */
  constructor(
    context: KitContext,
    handled: HandledEvents,
    handledInCells: ReadonlySet<HandledEvents>,
    delegation: Delegation,
  ) {
    this.#handledInCells = handledInCells;
    this.#context = context;
    this.#handled = handled;
    this.#delegation = delegation;
  }

  /** A handler that was deployed while this cell was away is known only in the other cells. */
  isWanted(topic: string, event: string): boolean {
    return this.#handledInCells.values().some((handled) => handled.isWanted(topic, event));
  }

  /** Whether an operator has given up the events with this name, and no handler has come since. */
  isDropped(topic: string, event: string): boolean {
    return !this.isWanted(topic, event) && this.#handled.hasEntry(topic, event);
  }

  /** Returns null if no live instance runs the handler for others. */
  remoteHandler(shard: Shard, topic: string, event: string): RemoteHandler | null {
    const delegates = this.#handled.delegatesOf(topic, event);
    if (delegates.length === 0) return null;
    const { lease, policy } = delegates[shard.number % delegates.length]!;
    return { policy, attempt: (parked) => this.#delegation.request(lease, shard, topic, parked) };
  }

  /** Reports events that have waited for a while. `parked`: events without a handler here. */
  check(parked: Iterable<readonly [topic: string, event: string]>): void {
    const { environment, service } = this.#context;
    const now = environment.now();
    const due = new Map<string, number>();
    const add = (message: string, delayMs: number): void =>
      void due.set(message, this.#due.get(message) ?? now + delayMs);
    for (const [topic, event] of parked) {
      if (this.#handled.isLive(topic, event)) continue;
      const message =
        `events ${topic}.${event} are parked, with the later events of their keys: no instance of ${service} has ` +
        `their handler. Start one, or give them up: \`kvorum kit drop ${service} ${topic} --event ${event}\``;
      add(message, WAITING_MS);
    }
    for (const topic of this.#handled.missingTopics) {
      const message =
        `other instances of ${service} subscribe to ${topic}, and this instance does not, so the events of its shards ` +
        'wait: finish the deploy, or give each program a service name of its own';
      add(message, MISSING_TOPIC_MS);
    }
    for (const [message, at] of due) {
      if (at > now) continue;
      due.set(message, Infinity);
      this.#context.report(new KvorumError('ERR_CONFIG', message), { part: 'events without a handler' });
    }
    this.#due = due;
  }
}
