import { expect, test } from 'vitest';

import { cellOfName, hashOfName } from '../../../src/client/cells/cell-hash.ts';
import { readPage } from '../../support/pages.ts';

test('the test vectors in docs/internals/cells.md hold', () => {
  const rows = [...readPage('docs/internals/cells.md').matchAll(/^\| `(".*")` \| `(\w{16})` \|(.*)\|$/gmu)];
  expect(rows).toHaveLength(10);
  for (const [, quoted, hash, cells] of rows) {
    const name = JSON.parse(quoted!) as string;
    expect(hashOfName(name), name).toBe(BigInt(`0x${hash}`));
    expect([2, 3, 4, 8, 16, 64].map((count) => cellOfName(name, count))).toEqual(cells!.split('|').map(Number));
  }
});

test('numbered names are spread evenly, and one cell has them all', () => {
  const shares = Array.from({ length: 8 }, () => 0);
  for (let i = 0; i < 16_000; i++) shares[cellOfName(`customer-${i}`, 8)]!++;
  expect(shares.filter((share) => Math.abs(share - 2000) > 150)).toEqual([]);
  expect(cellOfName('customer-42', 1)).toBe(0);
});
