/** The part of released-surface.test.ts that needs no compiler, and so fits into `npm test`. */
import { expect, test } from 'vitest';

import * as client from '../../src/client/index.ts';
import { isNamed, readReleased, readUpgradeNotes, REMOVAL_RULE } from './released.ts';

/** The table does not tell a class from a type, which does not exist at run time. */
const CLASS_OR_TYPE = /^[A-Z].*[a-z]/u;

test('the client exports all its released functions and constants, unless the upgrade notes name them', () => {
  const entry = 'kvorum/client';
  const names = [...readReleased().keys()]
    .filter((thing) => thing.startsWith(`${entry} `))
    .map((thing) => thing.slice(entry.length + 1))
    .filter((name) => !CLASS_OR_TYPE.test(name));
  expect(names).not.toEqual([]);
  const removed = names.filter((name) => !(name in client) && !isNamed(name, readUpgradeNotes()));
  expect(removed, REMOVAL_RULE).toEqual([]);
});
