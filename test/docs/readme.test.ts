import { expect, test } from 'vitest';

import { readPage } from './pages.ts';

const README = readPage('README.md').replaceAll(/\s+/gu, ' ');
const FIGURE = /\[([\d.,]+) (times|ms|MiB)[^\]]*\]\(docs\/benchmarks\.md#([\w-]+)\)/gu;

/** Returns the row of docs/benchmarks.md that has this anchor. */
function rowOf(anchor: string): string {
  const rows = readPage('docs/benchmarks.md').split('\n');
  return rows.find((row) => row.startsWith('|') && row.includes(`<a id="${anchor}">`)) ?? '';
}

test('each measured figure of the README is that of the row to which it links', () => {
  const figures = [...README.matchAll(FIGURE)];
  expect(figures.length).toBeGreaterThan(0);
  for (const [, number, unit, anchor] of figures) {
    // A factor is the bold ratio of its row, and another figure is a cell without its range.
    const row = rowOf(anchor!).replaceAll(/ \([\d.,]+ to [\d.,]+\)/gu, '');
    expect(row).toContain(unit === 'times' ? `**${number}**` : `| ${number} ${unit} |`);
  }
});

test('the README has no factor without a link to its row', () => {
  expect(README.replaceAll(FIGURE, '').match(/\d\.\d+ times/gu)).toBeNull();
});
