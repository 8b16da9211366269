/** Packs the events of a watch into responses. */
import type { WatchEvent } from '../../api/coordination.ts';
import type { MessageInit } from '../messages.ts';
import { keyValueOf, optionalKeyValueOf, sizeOf } from './key-values.ts';

/** Size above which a response is split, if the watch has asked for fragments. As in etcd. */
export const FRAGMENT_BYTES = 2 * 1024 * 1024;

type Response = MessageInit<'WatchResponse'>;

export function sizeOfEvents(events: readonly WatchEvent[]): number {
  let bytes = 0;
  for (const event of events) bytes += sizeOfEvent(event);
  return bytes;
}

function sizeOfEvent({ entry, prev = null }: WatchEvent): number {
  return sizeOf(entry) + (prev === null ? 0 : sizeOf(prev));
}

/** Returns one response, or its fragments. A fragment has at least one event. */
export function responsesOf(base: Response, events: readonly WatchEvent[], mayFragment: boolean): Response[] {
  if (!mayFragment) return [{ ...base, events: events.map(eventOf) }];
  const responses: Response[] = [];
  let part: MessageInit<'Event'>[] = [];
  let bytes = 0;
  for (const event of events) {
    const size = sizeOfEvent(event);
    if (part.length > 0 && bytes + size > FRAGMENT_BYTES) {
      responses.push({ ...base, fragment: true, events: part });
      part = [];
      bytes = 0;
    }
    part.push(eventOf(event));
    bytes += size;
  }
  return [...responses, { ...base, events: part }];
}

function eventOf({ type, entry, prev }: WatchEvent): MessageInit<'Event'> {
  return { type: type === 'put' ? 'PUT' : 'DELETE', kv: keyValueOf(entry), prevKv: optionalKeyValueOf(prev) };
}
