import { expect, test } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import { xxh32 } from '../../../src/base/xxh32.ts';
import { Random } from '../../../src/testing/random.ts';

test('test vectors of XXH32, whose highest bits are the shard', () => {
  // Hashes by the reference implementation: 0x02cc5d05, 0x550d7456, 0x32d153ff, 0x6b8bb1e8.
  expect(shardOfKey('', 16_384)).toBe(0x02cc5d05 >>> 18);
  expect(shardOfKey('a', 256)).toBe(0x55);
  expect(shardOfKey('abc', 64)).toBe(0x32d153ff >>> 26);
});

test('the shard is the highest bits of the hash of the UTF-8 bytes, for keys of all lengths', () => {
  const random = new Random(1);
  const letters = ['a', '7', '/', 'ü', '→', '😀'];
  for (let length = 0; length < 100; length++) {
    for (const shards of [64, 256, 16_384]) {
      const key = Array.from({ length }, () => random.pick(letters)).join('');
      const bytes = new TextEncoder().encode(key);
      const hash = xxh32(new DataView(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length, 0);
      expect(shardOfKey(key, shards)).toBe(hash >>> (32 - Math.log2(shards)));
    }
  }
});
