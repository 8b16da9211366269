import { crc32 } from 'node:zlib';
import { expect, test } from 'vitest';

import { checksumOfPart, continueChecksum } from '../../src/storage/crc32-parts.ts';
import * as fc from '../support/property.ts';

const short = fc.uint8Array({ maxLength: 300 });
const long = fc
  .tuple(fc.oneof(fc.nat(70_000), fc.constantFrom(2 ** 20 - 1, 2 ** 24 - 1)), fc.uint8Array({ minLength: 1 }))
  .map(([length, pattern]) => Buffer.alloc(length, pattern));

test('derived checksums are those of zlib', async () => {
  await fc.assert(
    fc.property(short, long, short, (before, middle, after) => {
      const whole = Buffer.concat([Buffer.alloc(3), before, middle, after]).subarray(3);
      const part = whole.subarray(before.length, before.length + middle.length);
      expect(continueChecksum(crc32(before), crc32(middle), middle.length)).toBe(
        crc32(Buffer.concat([before, middle])),
      );
      expect(checksumOfPart(whole, crc32(whole), part)).toBe(crc32(middle));
    }),
    { numRuns: 50 },
  );
});

test('no checksum is derived for bytes outside of the whole, or for a small part of it', () => {
  const memory = new Uint8Array(10_000);
  const whole = memory.subarray(10, 9000);
  const parts = [memory.subarray(9, 9000), memory.subarray(10, 9001), memory.subarray(10, 5000)];
  for (const part of [...parts, new Uint8Array(10_000).subarray(10, 9000)]) {
    expect(checksumOfPart(whole, crc32(whole), part)).toBeNull();
  }
});
