/** Packs the events of a watch into responses, and sends the large revisions part by part. */
import type { WatchEvent } from '../../api/coordination.ts';
import { budgetOf, type Budget, type Hold } from '../../base/budget.ts';
import type { BatchPart, LongBatch } from '../../node/api/watch/long-batch.ts';
import { STEP_WEIGHT, type Pace } from '../../base/outflow.ts';
import { encodedOnce } from '../codec.ts';
import type { ResponseOf, StreamCall } from '../handler.ts';
import { ListPart, longList, type LongList, type LongMessage } from '../long-message.ts';
import type { MessageInit } from '../messages.ts';
import { keyValueOf, optionalKeyValueOf } from './key-values.ts';

/**
 * Weight above which a response is split, if the watch has asked for fragments. etcd has this limit
 * on the encoded size, which is smaller.
 */
export const FRAGMENT_BYTES = 2 * 1024 * 1024;

export type WatchCall = StreamCall<ResponseOf<'Watch'>>;
type Event = MessageInit<'Event'>;
type Header = MessageInit<'ResponseHeader'>;

/** Encodings of parts, for as long as the node keeps them: many watchers cost one encoding. */
const listParts = new WeakMap<BatchPart, ListPart<Event>>();

/** The same for the events of small batches. */
const sharedEvents = new WeakMap<WatchEvent, Event>();

/**
 * StepResponses collects the responses of one step of a stream, which leave in one write. The
 * watchers of a group get their turns one after the other, and mostly the same events. Their
 * responses share the encoded header and events, so each costs only a few bytes of its own.
 */
export class StepResponses {
  readonly all: ResponseOf<'Watch'>[] = [];
  readonly #call: WatchCall;
  #last: { revision: number; source: readonly WatchEvent[]; header: Header; events: Event[] } | null = null;

  constructor(call: WatchCall) {
    this.#call = call;
  }

  addEvents(watchId: bigint, revision: number, source: readonly WatchEvent[]): void {
    let last = this.#last;
    if (last?.revision === revision && isSameList(last.source, source)) {
      encodedOnce(last.header);
      encodedOnce(last.events);
    } else {
      last = this.#last = { revision, source, header: this.#call.header(revision), events: source.map(sharedEventOf) };
    }
    this.all.push({ header: last.header, watchId, events: last.events });
  }
}

function isSameList(one: readonly WatchEvent[], other: readonly WatchEvent[]): boolean {
  return one.length === other.length && one.every((event, at) => event === other[at]);
}

function sharedEventOf(event: WatchEvent): Event {
  return sharedEvents.getOrInsertComputed(event, () => encodedOnce(eventOf(event)));
}

function eventOf({ type, entry, prev }: WatchEvent): Event {
  return { type: type === 'put' ? 'PUT' : 'DELETE', kv: keyValueOf(entry), prevKv: optionalKeyValueOf(prev) };
}

/**
 * Sends one response, or its fragments. Each waits for room once, and holds its memory until the
 * client has taken it. Resolves with false if the batch has no events.
 */
export async function sendLongBatch(
  call: WatchCall,
  base: ResponseOf<'Watch'>,
  batch: LongBatch,
  mayFragment: boolean,
): Promise<boolean> {
  const budget = budgetOf(call.node);
  for (let position: number | null = 0; position !== null;) {
    await budget.room(STEP_WEIGHT, { signal: call.signal });
    const hold = budget.hold(STEP_WEIGHT);
    try {
      const first = await batch.read(position);
      if (first.events.length === 0) return false;
      hold.resize(first.weight);
      let message: LongMessage<'WatchResponse'>;
      if (mayFragment || first.next === null) {
        const parts = await fragmentFrom(first, batch, budget, hold);
        position = parts.at(-1)!.next;
        message = { ...base, fragment: position !== null, events: longList(parts.map(listPartOf)) };
      } else {
        position = null;
        message = { ...base, events: allEvents(first, batch, hold) };
      }
      await call.sendLong(message);
      await call.drained();
    } finally {
      hold.release();
    }
  }
  return true;
}

async function fragmentFrom(first: BatchPart, batch: LongBatch, budget: Budget, hold: Hold): Promise<BatchPart[]> {
  const parts = [first];
  if (first.next !== null) hold.resize(Math.max(first.weight, FRAGMENT_BYTES));
  for (let { next, weight } = first; next !== null && weight < FRAGMENT_BYTES;) {
    await budget.turn(STEP_WEIGHT);
    const part = await batch.read(next);
    if ((weight += part.weight) > FRAGMENT_BYTES) break;
    parts.push(part);
    next = part.next;
  }
  return parts;
}

/** Returns a list that reads its parts from the history for each pass, and keeps only the first. */
function allEvents(first: BatchPart, batch: LongBatch, hold: Hold): LongList<Event> {
  hold.resize(2 * first.weight);
  return { parts: (pace) => readParts(first, batch, hold, pace) };
}

async function* readParts(first: BatchPart, batch: LongBatch, hold: Hold, pace: Pace): AsyncIterable<ListPart<Event>> {
  await pace.spend(first.weight);
  yield listPartOf(first);
  for (let { next } = first; next !== null;) {
    await pace.spend(STEP_WEIGHT);
    const part = await batch.read(next);
    hold.resize(first.weight + part.weight);
    yield listPartOf(part);
    next = part.next;
  }
}

function listPartOf(part: BatchPart): ListPart<Event> {
  let listPart = listParts.get(part);
  if (listPart === undefined) {
    const { weight, events } = part;
    listPart = new ListPart(weight, () => events.map(eventOf), true);
    listParts.set(part, listPart);
  }
  return listPart;
}
