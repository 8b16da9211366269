import { expect, test } from 'vitest';

import { codeIn, readPage, tableRows } from './pages.ts';

test('docs/metrics.md has a remedy for every alert of ops/prometheus/alerts.yml, and no other alert', () => {
  const rules = readPage('ops/prometheus/alerts.yml').matchAll(/^ *- alert: (\w+)$/gmu);
  const declared = Array.from(rules, ([, name]) => name);
  const listed = tableRows(readPage('docs/metrics.md'), 3).map(([name = '']) => codeIn(name)[0]);
  expect(declared.length).toBeGreaterThan(0);
  expect(listed).toEqual(declared);
});
