import { expect, test } from 'vitest';

import { fileSharesOf } from '../../../src/node/platform/machine/open-files.ts';
import * as fc from '../../support/property.ts';

test('connections leave the store and the process 512 files, and every kind gets some', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 700, max: 30_000 }), (limit) => {
      const { peers, http, clients } = fileSharesOf(limit);
      expect(peers + http + clients).toBeLessThanOrEqual(limit - 512);
      expect(Math.min(peers, http, clients)).toBeGreaterThan(40);
    }),
  );
});

test('the shares are those of the manual', () => {
  expect(fileSharesOf(1024)).toEqual({ peers: 128, http: 230, clients: 154 });
  for (const limit of [22_536, null])
    expect(fileSharesOf(limit)).toEqual({ peers: 1024, http: 11_000, clients: 10_000 });
});
