/** Options of the work on one shard of a topic. */
import type { UnhandledEvents } from '../versions/unhandled-events.ts';
import type { Isolation } from './isolation.ts';
import type { AttemptOptions } from './parked-attempt.ts';
import type { ShardQueue } from './shard-queue.ts';

export interface SubscriberOptions extends AttemptOptions {
  readonly unhandled: UnhandledEvents;
  readonly queue: ShardQueue;
  readonly isolation: Isolation;
}

/** Whether this instance has no handler for an event, and the service does not want it. */
export function isSkipped({ handlers, unhandled, topic }: SubscriberOptions, event: string): boolean {
  return !handlers.has(event) && !unhandled.isWanted(topic, event);
}
