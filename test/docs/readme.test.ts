import { readdirSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { charts, outputOf } from '../../bench/charts/charts.ts';
import { readPage } from '../support/pages.ts';

const README = readPage('README.md').replaceAll(/\s+/gu, ' ');
const FIGURE = /\[([\d.,]+) (times|ms|s|MiB)\b[^\]]*\]\(docs\/reference\/benchmarks\.md#([\w-]+)\)/gu;

/** Returns the row of docs/reference/benchmarks.md that has this anchor. */
function rowOf(anchor: string): string {
  const rows = readPage('docs/reference/benchmarks.md').split('\n');
  return rows.find((row) => row.startsWith('|') && row.includes(`<a id="${anchor}">`)) ?? '';
}

/** Returns the value of a figure, with times in milliseconds. */
const valueOf = (number: string, unit?: string): number =>
  Number(number.replaceAll(',', '')) * (unit === 's' ? 1000 : 1);

/** Returns the values of a row that fit the unit: its bold ratio, or its cells. */
function valuesIn(row: string, unit: string): number[] {
  const units = unit === 'MiB' ? unit : 'ms|s';
  const cell = unit === 'times' ? /\*\*([\d.]+)\*\*/gu : new RegExp(`\\| ([\\d.,]+) (${units})\\b`, 'gu');
  return Array.from(row.matchAll(cell), ([, number = '', unitOfCell]) => valueOf(number, unitOfCell));
}

test('each measured figure of the README is that of the row to which it links, rounded', () => {
  const figures = [...README.matchAll(FIGURE)];
  expect(figures.length).toBeGreaterThan(0);
  for (const [link, number = '', unit = '', anchor = ''] of figures) {
    // 60 has one significant digit, so it stands for 58 but not for 52.
    const digits = number.replaceAll(/\D/gu, '').replaceAll(/^0+|0+$/gu, '').length;
    const rounded = valuesIn(rowOf(anchor), unit).map((value) => value.toPrecision(digits));
    expect(rounded, link).toContain(valueOf(number, unit).toPrecision(digits));
  }
});

test('the README has no factor without a link to its row', () => {
  expect(README.replaceAll(FIGURE, '').match(/\d times/gu)).toBeNull();
});

test('the charts show the stored outputs of the benchmarks', () => {
  for (const [path, svg] of Object.entries(charts())) {
    expect(readFileSync(path, 'utf8'), 'run `node bench/charts/charts.ts`').toBe(svg);
  }
});

test('all stored outputs are of the one commit and processor that the benchmarks name', () => {
  const names = readdirSync(new URL('../../bench/charts/results', import.meta.url));
  const machines = names.map((name) => outputOf(name.replace('.json', '')).machine);
  const { commit, cpu } = machines[0]!;
  for (const machine of machines) expect(machine).toMatchObject({ commit, cpu });
  expect(commit).toMatch(/^[\da-f]+$/u);
  const page = readPage('docs/reference/benchmarks.md').replaceAll(/\s+/gu, ' ');
  expect(page).toContain(`commit \`${commit}\``);
  expect(page).toContain(cpu.replaceAll('(R)', ''));
});
