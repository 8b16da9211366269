import { expect, test } from 'vitest';

import { stateKey } from '../../src/storage/keys.ts';
import { RecordQueue } from '../../src/storage/record-queue.ts';

const PREFIX = stateKey(1, 1);
const keyOf = (number: number): Buffer => Buffer.from(String(number).padStart(6, '0'));
/** Every 50th value is too large for a slab. */
const valueOf = (number: number): Buffer => Buffer.alloc(number % 50 === 0 ? 5000 : 300, String(number));

test('a queue that is flushed uses the same few slabs, and found values stay valid', () => {
  const queue = new RecordQueue(true);
  const slabs = new Set<ArrayBufferLike>();
  const found: Uint8Array[] = [];
  for (let number = 0; number < 5000; number++) {
    queue.push(PREFIX, keyOf(number), valueOf(number));
    if (number % 50 !== 0) slabs.add(queue.record(number).buffer);
    if (number < 100) continue;
    found.push(queue.find(keyOf(number - 100))!);
    if (number % 7 === 0) queue.dropBefore(number - 99);
  }
  expect(slabs.size).toBe(4);
  expect(found.filter((value, number) => !valueOf(number).equals(value))).toEqual([]);
  expect(queue.find(keyOf(0))).toBeUndefined();
});

test('without reuse, the views of dropped records stay valid', () => {
  const queue = new RecordQueue(false);
  const keys = Array.from({ length: 500 }, (_, number) => {
    queue.push(PREFIX, keyOf(number), valueOf(number));
    const key = queue.key(number);
    queue.dropBefore(queue.end);
    return key;
  });
  expect(keys.filter((key, number) => Buffer.compare(key, stateKey(1, 1, keyOf(number))) !== 0)).toEqual([]);
});
