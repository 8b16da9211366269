import { Packr, Unpackr } from 'msgpackr';
import { beforeEach, describe, expect, it } from 'vitest';
import { pack, unpack } from '../../src/base/msgpack.ts';
import * as fc from '../support/property.ts';

const BOM = '\ufeff';

/** A string in the format of an old log: its UTF-8 bytes after a header of five bytes. */
function written(text: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(5 + text.length);
  bytes[0] = 0xdb;
  new DataView(bytes.buffer).setUint32(1, text.length);
  bytes.set(text, 5);
  return bytes;
}

const text = fc.oneof(
  fc.string({ unit: 'binary', maxLength: 80 }),
  fc.string({ unit: 'grapheme', maxLength: 80 }),
  fc.constantFrom(...[1, 12, 13, 31, 32, 63, 64, 70, 255, 256, 70_000].map((length) => 'x'.repeat(length))),
);
const plainData = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 4 },
    text,
    fc.integer(),
    fc.maxSafeInteger(),
    // The encoder writes -0 as 0.
    fc.double().map((number) => number + 0),
    fc.constantFrom(null, undefined, true, false),
    fc.uint8Array({ maxLength: 300 }),
    fc.array(tie('value'), { maxLength: 20 }),
    fc.dictionary(text, tie('value'), { maxKeys: 20, noNullPrototype: true }),
  ),
})).value;

describe('strings', () => {
  it.each([2, 61, 62, 63, 64, 65, 67, 70, 300])('keep a byte order mark before %i characters', (length) => {
    const name = BOM + 'x'.repeat(length);
    expect(unpack(pack([name, name]))).toEqual([name, name]);
  });

  it('are unchanged at every length: 0 to 100 characters of one to four bytes', () => {
    for (const character of ['x', 'é', '日', '😀', BOM]) {
      for (let length = 0; length <= 100; length++) {
        const name = character.repeat(length);
        expect(unpack(pack(name))).toBe(name);
      }
    }
  });

  it('have U+FFFD in place of a lone surrogate and of all else that is not UTF-8', async () => {
    for (const length of [1, 63, 64, 70]) {
      const read = unpack(pack('\ud800'.repeat(length))) as string;
      expect(read).toMatch(/^\ufffd+$/);
      expect(unpack(pack(read))).toBe(read);
    }
    const standard = new TextDecoder('utf-8', { ignoreBOM: true });
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
        expect(unpack(written(bytes))).toBe(standard.decode(bytes));
      }),
    );
  });
});

describe('a value', () => {
  it('comes back as it was', async () => {
    await fc.assert(
      fc.property(plainData, (value) => {
        expect(unpack(new Uint8Array(pack([value])))).toEqual([value]);
      }),
      { numRuns: 500 },
    );
  });

  it('equals msgpackr’s result, except for byte order marks', async () => {
    const other = new Unpackr({ useRecords: false });
    await fc.assert(
      fc.property(plainData, (value) => {
        const bytes = pack([value]);
        if (bytes.some((byte, at) => byte === 0xef && bytes[at + 1] === 0xbb)) return;
        expect(unpack(bytes)).toEqual(other.unpack(bytes));
      }),
      { numRuns: 500 },
    );
  });

  it('begins where the caller left room', () => {
    const bytes = pack(['a', 1], 15);
    expect(unpack(bytes, 15)).toEqual(['a', 1]);
    expect(unpack(bytes.subarray(15))).toEqual(['a', 1]);
  });

  it('shares its byte strings with the bytes given', () => {
    const bytes = pack(new Uint8Array([1, 2, 3]));
    const value = unpack(bytes) as Uint8Array;
    expect(value.buffer).toBe(bytes.buffer);
  });

  it('cannot change inherited properties', () => {
    const value = unpack(Uint8Array.of(0x81, 0xa9, ...new TextEncoder().encode('__proto__'), 0x80)) as object;
    expect(Object.getPrototypeOf(value)).toBe(Object.prototype);
  });
});

describe('a large buffer', () => {
  const large = Array.from({ length: 10 }, (_, i) => new Uint8Array(500_000).fill(i));
  /** All encoders of a process write to the same buffer. */
  const currentBuffer = (): ArrayBufferLike => new Packr().pack(0).buffer;
  const packSmallValues = (): Uint8Array[] => Array.from({ length: 10_001 }, (_, i) => pack(i));

  beforeEach(() => void packSmallValues());

  it.each([
    ['bytes', () => pack(large)],
    ['a string', () => pack('x'.repeat(2_000_000))],
    ['a value that cannot be encoded', () => expect(() => pack([large, Symbol('no data')])).toThrow(/symbol/u)],
    ['another encoder', () => new Packr().pack(large)],
  ])('that grew for %s is reused, kept alive by no later result, and dropped in the end', (_, grow) => {
    grow();
    for (const value of [0, large]) pack(value);
    const buffer = currentBuffer();
    for (const value of [1, large, 'text', large[0], large, large, large, large]) {
      const bytes = pack(value);
      expect(bytes.buffer.byteLength).toBe(bytes.length);
    }
    expect(currentBuffer() === buffer).toBe(true);
    packSmallValues();
    expect(currentBuffer().byteLength).toBeLessThan(10_000);
    expect(unpack(pack('é'.repeat(100)))).toBe('é'.repeat(100));
  });

  it('changes no result when it grows, is reused or is dropped', async () => {
    const call = fc.tuple(plainData, fc.integer({ min: 0, max: 255 }), fc.constantFrom('grow', 'drop', 'stay'));
    await fc.assert(
      fc.property(fc.array(call), (calls) => {
        const results = calls.map(([value, headBytes, change]) => {
          if (change === 'drop') expect(packSmallValues().every((bytes, i) => unpack(bytes) === i)).toBe(true);
          return pack([value, change === 'grow' && large], headBytes).fill(0xff, 0, headBytes);
        });
        for (const [at, [value, headBytes]] of calls.entries()) {
          expect((unpack(new Uint8Array(results[at]!), headBytes) as unknown[])[0]).toEqual(value);
        }
      }),
      { numRuns: 10 },
    );
  });
});

describe('invalid bytes', () => {
  it('are refused if they are cut off, or have a suffix, at any position', async () => {
    await fc.assert(
      fc.property(plainData, fc.nat(), (value, at) => {
        const bytes = pack([value]);
        expect(() => unpack(bytes.subarray(0, at % bytes.length))).toThrow(RangeError);
        expect(() => unpack(new Uint8Array([...bytes, 0]))).toThrow(RangeError);
      }),
    );
  });

  it('are refused without allocating their claimed size', () => {
    for (const token of [0xdd, 0xdf, 0xdb, 0xc6]) {
      expect(() => unpack(Uint8Array.of(token, 0xff, 0xff, 0xff, 0xff, 0xc0))).toThrow(RangeError);
    }
  });

  it('is refused at the same depth on every machine', () => {
    const nested = (levels: number): Uint8Array => new Uint8Array(levels + 1).fill(0x91, 0, levels);
    expect(() => unpack(nested(256))).not.toThrow();
    expect(() => unpack(nested(257))).toThrow('more than 256 levels');
  });

  it('is a type that plain data has not', () => {
    for (const bytes of [[0xc1], [0xd4, 0x72, 0x40, 0x90], [0xd6, 0xff, 0, 0, 0, 1], [0x81, 1, 1]]) {
      expect(() => unpack(Uint8Array.from(bytes))).toThrow(RangeError);
    }
  });
});
