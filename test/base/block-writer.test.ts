import { expect, test } from 'vitest';
import { BLOCK_BYTES, BlockWriter } from '../../src/base/block-writer.ts';
import * as fc from '../support/property.ts';

const size = fc.oneof(fc.nat(100), fc.constantFrom(BLOCK_BYTES - 1, BLOCK_BYTES, 2 * BLOCK_BYTES + 1));

test('writers side by side return their own bytes, also in blocks that others have used', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(2), size, fc.constantFrom('keep', 'take', 'recycle'))), (steps) => {
      const runs = [0, 1, 2].map(() => ({
        writer: new BlockWriter(),
        given: [] as Buffer[],
        chunks: [] as Uint8Array[],
      }));
      for (const [at, [number, bytes, then]] of steps.entries()) {
        const run = runs[number]!;
        run.given.push(Buffer.alloc(bytes, `${at},`));
        run.writer.write(run.given.at(-1)!);
        if (then === 'take') run.chunks.push(...run.writer.take());
        if (then === 'recycle') {
          run.writer.recycle();
          run.given = [];
          run.chunks = [];
        }
      }
      for (const { writer, given, chunks } of runs) {
        expect(Buffer.concat([...chunks, ...writer.take()]).equals(Buffer.concat(given))).toBe(true);
      }
    }),
    { numRuns: 50 },
  );
});

test('the next writer allocates nothing', () => {
  const [first, second] = [new BlockWriter(), new BlockWriter()];
  const bytes = new Uint8Array(3 * BLOCK_BYTES);
  first.write(bytes);
  const used = new Set(first.take().map(({ buffer }) => buffer));
  first.recycle();
  second.write(bytes);
  expect(second.take().map(({ buffer }) => used.has(buffer))).toEqual([true, true, true]);
});
