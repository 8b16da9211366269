import { expect, test } from 'vitest';

import { MAX_TXN_OPERATIONS } from '../../../src/api/client-limits.ts';
import type { Client, Operation } from '../../../src/client/index.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { deletions, MAX_ENTRIES, rangesOf, USUAL_ENTRIES } from '../../../src/kit/topic/publisher/event-deletion.ts';
import { assert, integer, property, uniqueArray, record } from '../../support/property.ts';

const keys = new TopicKeys('orders');

interface Span {
  readonly start: string;
  readonly end: string;
}

/** Topic with `count` events in each shard, at the positions from 1 on. */
class FakeTopic {
  readonly client: Client;
  /** Number of calls of `count`. */
  counts = 0;
  #keys: string[] = [];

  constructor(shards: readonly { readonly shard: number; readonly count: number }[]) {
    for (const { shard, count } of shards) {
      for (let position = 1; position <= count; position++) this.#keys.push(keys.event(shard, position));
    }
    const client: Pick<Client, 'count'> & { keys(page: Span & { readonly limit: number }): unknown } = {
      count: (range) => {
        this.counts++;
        const span = range as Span | { readonly prefix: string };
        return Promise.resolve('prefix' in span ? this.size : this.#within(span).length);
      },
      keys: ({ limit, ...span }) =>
        Promise.resolve({
          entries: this.#within(span)
            .toSorted()
            .slice(0, limit)
            .map((key) => ({ key })),
        }),
    };
    this.client = client as unknown as Client;
  }

  get size(): number {
    return this.#keys.length;
  }

  /** Returns the number of deleted events. */
  delete(operations: readonly Operation[]): number {
    const before = this.size;
    for (const operation of operations) {
      if (operation.type !== 'deleteRange') throw new Error(`unexpected: ${operation.type}`);
      const deleted = new Set(this.#within({ start: String(operation.start), end: String(operation.end) }));
      this.#keys = this.#keys.filter((key) => !deleted.has(key));
    }
    return before - this.size;
  }

  #within({ start, end }: Span): string[] {
    return this.#keys.filter((key) => key >= start && key < end);
  }
}

test('processed events are deleted in small transactions, and the others stay', async () => {
  const shards = uniqueArray(
    record({ shard: integer({ min: 0, max: 255 }), count: integer({ min: 0, max: 3 * MAX_ENTRIES }) }),
    { selector: ({ shard }) => shard, maxLength: 6 },
  );
  const limits = integer({ min: USUAL_ENTRIES, max: MAX_ENTRIES });
  await assert(
    property(shards, integer({ min: 0, max: 5 }), limits, async (chosen, waiting, limit) => {
      const topic = new FakeTopic(chosen);
      const processed = chosen
        .map(({ shard, count }) => ({ shard, last: count - waiting }))
        .filter(({ last }) => last > 0);
      const ranges = await rangesOf(topic.client, keys, processed);
      const isCounted = topic.size > MAX_ENTRIES;
      for await (const { operations, entries } of deletions(topic.client, ranges, () => limit)) {
        const deleted = topic.delete(operations);
        expect(deleted).toBeGreaterThan(0);
        expect(deleted).toBeLessThanOrEqual(isCounted ? limit : MAX_ENTRIES);
        if (isCounted) expect(entries).toBe(deleted);
        expect(operations.length).toBeLessThanOrEqual(MAX_TXN_OPERATIONS);
      }
      expect(topic.size).toBe(chosen.reduce((sum, { count }) => sum + Math.min(count, waiting), 0));
    }),
    { numRuns: 30 },
  );
});

test('a topic with few events is counted once, not for each shard', async () => {
  const shards = Array.from({ length: 256 }, (_, shard) => ({ shard, count: shard % 3 }));
  const topic = new FakeTopic(shards);
  const ranges = await rangesOf(
    topic.client,
    keys,
    shards.map(({ shard }) => ({ shard, last: 1 })),
  );
  expect(topic.counts).toBe(1);
  for await (const { operations } of deletions(topic.client, ranges, () => MAX_ENTRIES)) {
    expect(operations.length).toBeLessThanOrEqual(MAX_TXN_OPERATIONS);
    topic.delete(operations);
  }
  expect(topic.size).toBe(shards.filter(({ count }) => count === 2).length);
});
