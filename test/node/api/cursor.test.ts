import { describe, expect, it } from 'vitest';
import { readCursor } from '../../../src/base/list-cursor.ts';
import { decodeCursor, encodeCursor } from '../../../src/node/api/cursor.ts';
import * as fc from '../../support/property.ts';

describe('list cursors', () => {
  it('are decoded unchanged, with any bytes in the keys', () => {
    const cursor = { revision: 7, after: 'a\u0000\u00ff', start: '', end: null, count: 12 };
    expect(decodeCursor(encodeCursor(cursor))).toEqual(cursor);
    expect(decodeCursor(encodeCursor({ ...cursor, end: '\u00fe' })).end).toBe('\u00fe');
  });

  it.each([
    '',
    'x',
    'bm90IGpzb24',
    Buffer.from('[1,2]').toString('base64url'),
    Buffer.from('[1,-1,0,"a","",null]').toString('base64url'),
  ])('refuses %j', (text) => {
    expect(() => decodeCursor(text)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }));
  });
});

// Released nodes decode with `Buffer`. A cursor that only they can read would pass the client.
it('a cursor with any other characters is read if `Buffer` decodes it', async () => {
  const cursors = fc
    .string({ unit: fc.constantFrom('a', '?', '>', '\u00ff') })
    .map((after) => ({ revision: 7, after, start: '', end: null, count: 1 }));
  const character = fc.oneof(
    fc.constantFrom('=', 'A', ' '),
    fc.nat(0xff).map((code) => String.fromCharCode(code)),
  );
  const insertions = fc.array(fc.tuple(fc.nat(60), character), { maxLength: 3 });
  const property = fc.property(cursors, insertions, (cursor, inserted) => {
    const text = inserted.reduce((all, [at, more]) => all.slice(0, at) + more + all.slice(at), encodeCursor(cursor));
    expect(readCursor(text)).toEqual(readCursor(Buffer.from(text, 'base64url').toString('base64url')));
  });
  await fc.assert(property, { numRuns: 3000 });
});
