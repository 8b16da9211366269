import { expect, test } from 'vitest';

import { BlockWriter } from '../../../src/base/block-writer.ts';
import { keyValueOf } from '../../../src/etcd/calls/key-values.ts';
import { packEntries } from '../../../src/etcd/calls/range/packed-entries.ts';
import { encode } from '../../../src/etcd/codec.ts';
import * as fc from '../../support/property.ts';

/** Lengths near which a varint gets another byte, or the head outgrows its buffer. */
const length = fc.oneof(
  fc.nat(140),
  fc.integer({ min: 940, max: 1030 }),
  fc.integer({ min: 16_300, max: 16_390 }),
  fc.constantFrom(70_000, 2 ** 21),
);
const count = fc.oneof(fc.nat(300), fc.constantFrom(2 ** 31, 2 ** 32, Number.MAX_SAFE_INTEGER));
const entry = fc.record({
  key: length.map((bytes) =>
    'k\0\xff'
      .repeat(400)
      .padEnd(70_000, '\x80')
      .slice(0, bytes + 1),
  ),
  value: length.map((bytes) => Buffer.alloc(bytes, 'value')),
  createRevision: count,
  modRevision: count,
  version: count,
  lease: fc.constantFrom(null, '1', '9223372036854775807', '18446744073709551615'),
  contentType: fc.constantFrom(null),
});

test('packed entries have the bytes that the codec gives them', async () => {
  await fc.assert(
    fc.property(fc.array(entry, { maxLength: 5 }), fc.boolean(), (entries, keysOnly) => {
      const blocks = new BlockWriter();
      packEntries(blocks, entries, keysOnly);
      const expected = encode('RangeResponse', { kvs: entries.map((each) => keyValueOf(each, keysOnly)) });
      expect(Buffer.concat(blocks.take()).equals(expected)).toBe(true);
    }),
  );
});
