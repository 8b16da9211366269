import { expect, test } from 'vitest';

import { check, type Operation } from '../../src/checker/index.ts';
import { explain } from '../../src/lab/report/explanation.ts';
import { drawLanes } from '../../src/lab/report/lanes.ts';
import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';

/** Overlapping adds, of which the one at `wrongAt` is lost (factor 0) or applied twice (2). */
function history(random: Random, wrongAt: number, factor: number): Operation[] {
  let sum = 0;
  return Array.from({ length: 30 }, (_, at) => {
    const input = random.between(1, 3);
    const output = sum + (at === wrongAt && factor === 2 ? 2 : 1) * input;
    sum += (at === wrongAt ? factor : 1) * input;
    const [call, end] = [1e4 * (at + 5) - random.between(0, 3e4), 1e4 * (at + 5) + random.between(0, 3e4)];
    return { client: at, op: 'add', key: 'k', input, output, call, return: end };
  });
}

test.each([
  [0, /^An update was lost on "k"/u],
  [2, /^An update was applied more than once on "k"/u],
])('an add that counts %i times is named, and not a later victim', (factor, sentence) => {
  const random = new Random(TEST_SEED);
  for (let round = 0; round < 100; round++) {
    const wrongAt = round % 25;
    const operations = history(random, wrongAt, factor);
    const explanation = explain(check(operations, { model: 'counter' }).parts[0]!, 'counter', null);
    expect(explanation.sentence).toMatch(sentence);
    expect(explanation.culprits).toContain(operations[wrongAt]);
  }
});

test('a stale read of a register is said in seconds, and its value stays text in the picture', () => {
  const operations: Operation[] = [
    { client: 1, op: 'put', key: 'k', input: '<b>', output: null, call: 0, return: 1e6 },
    { client: 1, op: 'put', key: 'k', input: 'new', output: null, call: 2e6, return: 3e6 },
    { client: 2, op: 'get', key: 'k', input: null, output: '<b>', call: 4e6, return: 5e6 },
  ];
  const { sentence, culprits } = explain(check(operations, { model: 'register' }).parts[0]!, 'register', null);
  expect(sentence).toMatch(
    /^A client got a wrong answer on "k": get → "<b>" at 5.00 s contradicts .*put "new" at 3.00 s/u,
  );
  const svg = drawLanes({
    startedAt: 0,
    loadMs: 5000,
    names: [],
    faults: [],
    marks: [],
    holdings: [],
    operations,
    culprits,
  });
  expect(svg).toContain('&#60;b&#62;');
  expect(svg).not.toContain('<b>');
});
