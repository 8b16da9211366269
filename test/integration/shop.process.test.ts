/** The example shop: real processes are killed while customers order. */
import { expect, test } from 'vitest';

import { IS_THOROUGH } from '../support/seed.ts';
import { shop } from './run-shop.ts';

test('the books are consistent after processes were killed', { timeout: 300_000 }, () => {
  const [orders, kills] = IS_THOROUGH ? ['120', '6'] : ['60', '3'];
  const { status, output } = shop('--orders', orders, '--kill', kills, '--seed', '7');
  expect(output).toContain('The books are consistent.');
  expect(output).toContain('No run is held or stuck.');
  expect(output).toMatch(/\n\d+ orders paid, \d+ cancelled, 0 open\n/u);
  expect(status).toBe(0);
});

test.for([
  [['--orders', 'many'], '--orders must be a whole number, not "many"'],
  [['--db', 'mysql://localhost/'], "--db must be 'sqlite', 'postgres', 'patroni' or a URL postgres://USER@HOST/"],
  [['--scenario', 'primary-killed', '--db', 'sqlite'], 'this scenario needs Patroni'],
  [['--cells', '3'], '--cells must be 2 or 4, not "3"'],
  [['--scenario', 'sold-out', '--time', '5'], '--time does not apply to sold-out'],
  [['--scenario', 'database-killed', '--db', 'postgres://localhost/'], 'a PostgreSQL server that it starts'],
] as const)('a wrong option is named: %s', ([args, message]) => {
  const { status, output } = shop(...args);
  expect(status).toBe(2);
  expect(output).toContain(message);
});

test('an unknown scenario is refused, and the known ones are listed', () => {
  expect(shop('--scenario', 'earthquake').output).toContain('there is no scenario "earthquake"');
  const { status, output } = shop('--scenario', 'list');
  expect(output).toMatch(/^paused-owner {7}\w/u);
  expect(status).toBe(0);
});
