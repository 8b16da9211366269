/** Long messages have the bytes of plain ones, and are encoded in steps. */
import { expect, test } from 'vitest';

import { Budget } from '../../../src/base/budget.ts';
import { encode } from '../../../src/etcd/codec.ts';
import { longChunkOf } from '../../../src/etcd/gateway/http-chunk.ts';
import { toJson } from '../../../src/etcd/gateway/json.ts';
import { jsonOf, longList, partsOf, protobufOf } from '../../../src/etcd/long-message.ts';
import type { ListMaker, LongMessage } from '../../../src/etcd/long-message.ts';
import type { MessageInit } from '../../../src/etcd/messages.ts';
import { realEnvironment } from '../../../src/node/platform/env.ts';
import { Pace, STEP_WEIGHT } from '../../../src/base/outflow.ts';
import * as fc from '../../support/property.ts';

type KeyValue = MessageInit<'KeyValue'>;

const asLong: ListMaker = (sources, weigh, convert) => longList(partsOf(sources, weigh, convert));
const asPlain: ListMaker = (sources, _, convert) => sources.map((source) => convert(source));
const newPace = (): Pace => new Pace(new Budget(2 ** 30, realEnvironment), undefined);

async function joined(steps: AsyncIterable<readonly Uint8Array[]>): Promise<Buffer> {
  const all: Uint8Array[] = [];
  for await (const chunks of steps) all.push(...chunks);
  return Buffer.concat(all);
}

function keyValueOf(size: number): KeyValue {
  return { key: Buffer.from(`k${size}`), modRevision: size, value: Buffer.alloc(size, size), lease: -BigInt(size) };
}

/** Each list of sizes becomes a range, a deletion, a put or a nested transaction. */
function txnOf(lists: readonly number[][], listOf: ListMaker): LongMessage<'TxnResponse'> {
  const responses = lists.map((sizes, at): LongMessage<'ResponseOp'> => {
    const kvs = listOf(sizes, (size) => 30 * size, keyValueOf);
    if (at % 4 === 0) return { responseRange: { header: { revision: at }, kvs, count: sizes.length } };
    if (at % 4 === 1) return { responseDeleteRange: { deleted: sizes.length, prevKvs: kvs } };
    if (at % 4 === 2) return { responsePut: { prevKv: keyValueOf(sizes[0] ?? 0) } };
    return { responseTxn: { header: {}, ...txnOf([sizes, sizes], listOf) } };
  });
  return { succeeded: true, responses };
}

test('a long message has the protobuf and the JSON of the plain message, also after both', async () => {
  const size = fc.oneof(fc.nat(200), fc.integer({ min: 8100, max: 17_000 }));
  await fc.assert(
    fc.property(fc.array(fc.array(size, { maxLength: 8 }), { maxLength: 6 }), async (lists) => {
      const plain = txnOf(lists, asPlain) as MessageInit<'TxnResponse'>;
      const long = txnOf(lists, asLong);
      const [bytes, json] = [encode('TxnResponse', plain), `<${JSON.stringify(toJson('TxnResponse', plain))}>`];
      const jsonText = async (): Promise<string> =>
        String(await joined(jsonOf('TxnResponse', long, newPace(), ['<', '>'])));
      expect(await jsonText()).toBe(json);
      const chunk = await joined(longChunkOf(() => jsonOf('TxnResponse', long, newPace(), ['<', '>'])));
      expect(String(chunk)).toBe(`${json.length.toString(16)}\r\n${json}\r\n`);
      const framed = await joined(protobufOf('TxnResponse', long, newPace(), (length) => Buffer.from(`${length} `)));
      expect(framed.equals(Buffer.concat([Buffer.from(`${bytes.length} `), bytes]))).toBe(true);
      expect(await jsonText()).toBe(json);
    }),
    { numRuns: 40 },
  );
});

test.each([5000, 50_000])('one step converts the same number of %i keys', async (count) => {
  const budget = new Budget(2 ** 30, realEnvironment);
  const turn = budget.turn.bind(budget);
  const steps = [0];
  budget.turn = (...args) => turn(...args).then(() => void steps.push(0));
  const convert = (): KeyValue => (steps[steps.length - 1]!++, { version: 1 });
  const kvs = asLong(Array.from({ length: count }), () => STEP_WEIGHT / 1000, convert);
  await joined(jsonOf('RangeResponse', { kvs }, new Pace(budget, undefined), ['', '']));
  await joined(protobufOf('RangeResponse', { kvs }, new Pace(budget, undefined), () => new Uint8Array(0)));
  // The second message begins in the last step of the first.
  expect(Math.max(...steps)).toBeLessThanOrEqual(2000);
  expect(steps.reduce((sum, each) => sum + each)).toBe(2 * count);
});

test('JSON with one part is one step', async () => {
  const kvs = asLong([20_000], () => 1, keyValueOf);
  const writes: unknown[] = [];
  for await (const chunks of jsonOf('RangeResponse', { kvs, count: 1 }, newPace(), ['', '\n'])) writes.push(chunks);
  expect(writes).toHaveLength(1);
});

test.each([[[3, 4]], [[3, 2]]])('a chunk whose steps change to %j bytes is an error', async (sizes) => {
  const passes = [[3, 3], sizes];
  async function* encodeNext(): AsyncIterable<Uint8Array[]> {
    for (const size of passes.shift()!) yield [await Promise.resolve(new Uint8Array(size))];
  }
  await expect(joined(longChunkOf(encodeNext))).rejects.toMatchObject({ code: 'ERR_INVARIANT' });
});

test('a large value is sent from its own memory', async () => {
  const item = keyValueOf(20_000);
  const kvs = asLong(
    [item],
    () => 1,
    (each) => each,
  );
  const all: Uint8Array[] = [];
  for await (const chunks of protobufOf('RangeResponse', { kvs }, newPace(), () => new Uint8Array(0)))
    all.push(...chunks);
  expect(all.includes(item.value!)).toBe(true);
});
