import { expect, test } from 'vitest';

import { decodeOperation, encodeOperation } from '../../src/machine/operations.ts';

const sync = { space: 'orders', lease: '7', seenVersion: 3, released: [] };

test('a sync of an instance that stays is encoded as before instances could leave with it', () => {
  const earlier = [[['orders', '7', 3, []]]];
  const operation = { type: 'shardsSync', syncs: [{ ...sync, leaving: false }] } as const;
  expect(encodeOperation(operation)).toEqual(earlier);
  expect(decodeOperation('shardsSync', earlier)).toEqual(operation);
});

test('a sync tells that its instance leaves', () => {
  const operation = { type: 'shardsSync', syncs: [{ ...sync, leaving: true }] } as const;
  expect(decodeOperation('shardsSync', encodeOperation(operation))).toEqual(operation);
});
