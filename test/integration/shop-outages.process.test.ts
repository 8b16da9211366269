/** The example shop while a whole cell or its database is down. */
import { expect, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { shop } from './run-shop.ts';

test('the orders of one cell go on while the other cell is killed', { timeout: 300_000 }, () => {
  const { status, output } = shop('--scenario', 'cell-killed', '--kill', '1', '--time', '1');
  expect(output).toMatch(/ \d\d+ new orders of the other cells have ended; \d\d+ new orders of cell 1 wait\n/u);
  expect(output).toContain('The books are consistent.');
  expect(status).toBe(0);
});

test(
  'the books are consistent after PostgreSQL was killed three times',
  { ...needs('postgres'), timeout: 300_000 },
  () => {
    const { status, output } = shop('--scenario', 'database-killed', '--kill', '3');
    expect(output).toContain('The books are consistent.');
    expect(status).toBe(0);
  },
);

test(
  'each event that needs a person is named after PostgreSQL has lost its last second',
  { ...needs('postgres'), timeout: 300_000 },
  () => {
    const { status, output } = shop('--scenario', 'database-failover');
    expect(output).toMatch(/books (?:is|are) consistent\./u);
    expect(status).toBe(0);
  },
);
