import { expect, test } from 'vitest';

import { stateKey } from '../../src/storage/keys.ts';
import { RecordQueue } from '../../src/storage/record-queue.ts';

const PREFIX = stateKey(1);
const keyOf = (number: number): Buffer => Buffer.from(String(number).padStart(6, '0'));
/** Every 50th value is too large for a slab. */
const valueOf = (number: number): Buffer => Buffer.alloc(number % 50 === 0 ? 5000 : 300, String(number));

test('a queue that is flushed uses the same few slabs, and found values stay valid', () => {
  const queue = new RecordQueue();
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

test('a slab is overwritten when its last record is dropped', () => {
  const queue = new RecordQueue();
  for (let number = 0; number < 20; number++) queue.push(PREFIX, Uint8Array.of(number), new Uint8Array(1000));
  const view = queue.record(0);
  queue.dropBefore(queue.end);
  expect(view.includes(0)).toBe(false);
});

test('a large record is freed when it is dropped, unless a reader has its value', () => {
  const queue = new RecordQueue();
  const value = Buffer.alloc(100_000, 'large');
  for (let number = 0; number < 3; number++) queue.push(PREFIX, keyOf(number), value);
  const views = [0, 1, 2].map((number) => queue.record(number));
  const found = queue.find(keyOf(1))!;
  queue.dropBefore(2);
  expect(views.map(({ length }) => length === 0)).toEqual([true, false, false]);
  expect(value.equals(found)).toBe(true);
});
