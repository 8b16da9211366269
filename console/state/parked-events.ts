/** Parked events of a service, from their keys: `PREFIX SHARD/TOPIC/KEY/POSITION`. */
import { decodeText } from './address.ts';
import { parsedRecord } from './run-records.ts';
import type { Entry } from './types.ts';

/** First parked event of a key. Only that event can be tried again or dropped. */
export interface ParkedHead {
  readonly topic: string;
  readonly event: string;
  readonly key: string;
  readonly position: number;
  readonly attempts: number;
  /** Time of the next attempt; null for a dead event. */
  readonly due: number | null;
  readonly error: string | null;
  /** Events of the key that wait behind this event. */
  readonly waiting: number;
}

interface StoredEvent extends Partial<Pick<ParkedHead, 'attempts' | 'due' | 'error' | 'waiting'>> {
  readonly event?: { readonly event?: unknown };
}

/** `entries`: in the order of their keys. Values that the kit has not written are left out. */
export function parkedHeads(prefix: string, entries: readonly Pick<Entry, 'key' | 'value'>[]): readonly ParkedHead[] {
  const heads: ParkedHead[] = [];
  for (const entry of entries) {
    const [, topic = '', key = '', position] = entry.key.slice(prefix.length).split('/').map(decodeText);
    const { event, attempts, due, error, waiting = 0 }: StoredEvent = parsedRecord(entry.value) ?? {};
    if (typeof event?.event !== 'string' || typeof attempts !== 'number') continue;
    const last = heads.at(-1);
    if (last?.topic === topic && last.key === key) {
      heads[heads.length - 1] = { ...last, waiting: last.waiting + 1 };
    } else {
      heads.push({
        topic,
        key,
        event: event.event,
        position: Number(position),
        attempts,
        waiting,
        due: typeof due === 'number' ? due : null,
        error: typeof error === 'string' ? error : null,
      });
    }
  }
  return heads;
}
