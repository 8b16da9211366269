import { expect, test } from 'vitest';

import { TopicKeys } from '../../../src/kit/keys.ts';
import { entryOf, eventsOf, groupsOf, parseEntryKey } from '../../../src/kit/topic/event-entry.ts';
import type { PlacedText } from '../../../src/kit/topic/event-entry.ts';
import { array, assert, constantFrom, property, record, string } from '../../support/property.ts';

const keys = new TopicKeys('orders');

function placed(shard: number, position: number, data: unknown = position): PlacedText {
  return { topic: 'orders', shard, position, body: JSON.stringify({ data }) };
}

/** Writes events as entries, and reads them again. */
function restored(events: readonly PlacedText[]): PlacedText[] {
  return groupsOf(events, () => true).flatMap((group) => {
    const [key, value] = entryOf(keys, group);
    const entryKey = parseEntryKey(key.slice(keys.allEvents.length));
    return eventsOf(entryKey, new TextEncoder().encode(value)).map(({ position, body }) => ({
      topic: 'orders',
      shard: entryKey.shard,
      position,
      body: new TextDecoder().decode(body),
    }));
  });
}

test('events of a shard whose positions follow each other share an entry', () => {
  const events = [placed(1, 5), placed(1, 6), placed(2, 7), placed(2, 9)];
  const entries = groupsOf(events, () => true).map((group) => entryOf(keys, group));
  expect(entries).toEqual([
    ['kit/t/orders/e/1/0000000000000006+2', '[{"data":5},\n{"data":6}]'],
    ['kit/t/orders/e/2/0000000000000007', '{"data":7}'],
    ['kit/t/orders/e/2/0000000000000009', '{"data":9}'],
  ]);
  expect(groupsOf(events, () => false)).toHaveLength(4);
});

test('a read from any position finds the entry with the next event', () => {
  const [shared] = entryOf(keys, [placed(1, 5), placed(1, 6)]);
  expect([keys.event(1, 6) < shared, shared < keys.event(1, 7)]).toEqual([true, true]);
});

test('an entry has up to 2 KiB, unless a single event is larger', () => {
  const sizesOf = (texts: readonly string[]): number[] => {
    const events = texts.map((text, i) => placed(1, i, text));
    return groupsOf(events, () => true).map(({ length }) => length);
  };
  expect(sizesOf([10, 900, 900, 900, 70_000, 10].map((size) => 'x'.repeat(size)))).toEqual([3, 1, 1, 1]);
  expect(sizesOf(Array.from({ length: 4 }, () => '語'.repeat(300)))).toEqual([2, 2]);
});

test('entries return all events with their positions and texts, whatever they contain', async () => {
  const part = record({
    shard: constantFrom(1, 1, 1, 2),
    gap: constantFrom(1, 1, 1, 2),
    text: string({ unit: 'binary' }),
  });
  await assert(
    property(array(part), (parts) => {
      let position = 1000;
      const events = parts.map(({ shard, gap, text }) => placed(shard, (position += gap), text));
      expect(restored(events)).toEqual(events);
    }),
  );
});
