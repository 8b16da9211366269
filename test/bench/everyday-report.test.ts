import { expect, test } from 'vitest';
import { summarizeSamples, summaryTables, type Sample } from '../../bench/everyday/everyday-report.ts';

function samplesOf(system: string, values: readonly (number | null)[]): Sample[] {
  return values.map((ms, at) => ({ shape: 'alone', round: at + 1, system, figures: { ms } }));
}

test('a ratio is the median of the rounds, and leaves out rounds without a divisor', () => {
  const samples = [...samplesOf('own', [1, 10, 6, 7, 8]), ...samplesOf('other', [2, 2, 6, 0, null])];
  expect(summarizeSamples(samples, ['own'])).toEqual([
    { shape: 'alone', system: 'own', over: null, figures: { ms: { median: 7, min: 1, max: 10 } } },
    { shape: 'alone', system: 'other', over: null, figures: { ms: { median: 2, min: 0, max: 6 } } },
    { shape: 'alone', system: 'own', over: 'other', figures: { ms: { median: 1, min: 0.5, max: 5 } } },
  ]);
});

test('the table compares each own system with those after it, and shows ranges', () => {
  const samples = [...samplesOf('a', [2, 4]), ...samplesOf('b', [1, 1]), ...samplesOf('c', [null, null])];
  const names = [{ key: 'ms', title: 'p50', digits: 0, better: 'less' }] as const;
  const lines = summaryTables(summarizeSamples(samples, ['a', 'b']), names).split('\n');
  expect(lines.map((line) => line.split(/ {2,}/u))).toEqual([
    ['alone', 'p50'],
    ['a', '3 (2 to 4)'],
    ['b', '1'],
    ['c', '-'],
    ['a ÷ b', '3.00 (2.00 to 4.00)'],
    ['a ÷ c', '-'],
    ['b ÷ c', '-'],
  ]);
});
