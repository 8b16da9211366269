import { expect, test } from 'vitest';

import { check, type Operation } from '../../src/checker/index.ts';
import type { FaultRecord } from '../../src/lab/faults/fault-log.ts';
import { isAimed } from '../../src/lab/report/aimed-calls.ts';
import { drawChart } from '../../src/lab/report/chart.ts';
import { explain } from '../../src/lab/report/explanation.ts';
import { coverage, headline, type Extent } from '../../src/lab/report/headline.ts';
import { drawLanes } from '../../src/lab/report/lanes.ts';
import type { Call } from '../../src/lab/run/timeline.ts';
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

function fault(nemesis: string, ...targets: string[]): FaultRecord {
  return { nemesis, what: nemesis, targets, startMs: 1000, healMs: 2000, healedMs: 3000 };
}

function call(target: string | null, startMs = 1500, ending: Call['ending'] = 'fail'): Call {
  return { startMs, endMs: startMs + 100, latencyMs: 100, ending, target };
}

const GROUPS = [
  { names: ['n1', 'n2', 'n3'], needed: 2 },
  { names: ['shop-1', 'shop-2'], needed: 1 },
];

test.each([
  ['to a killed node', true, call('n1'), [fault('kill', 'n1')]],
  ['that is under way when its node is killed', true, call('n1', 950), [fault('kill', 'n1')]],
  ['to one killed instance of two', true, call('shop-1'), [fault('kill', 'shop-1')]],
  ['to a healthy node', false, call('n2'), [fault('kill', 'n1')]],
  ['before the fault', false, call('n1', 800), [fault('kill', 'n1')]],
  ['after the healing', false, call('n1', 3001), [fault('kill', 'n1')]],
  ['that could fail over', false, call(null), [fault('kill', 'n1')]],
  ['while all nodes are killed', false, call('n1'), [fault('kill-all', 'n1', 'n2', 'n3')]],
  ['while two faults hit a majority', false, call('n1'), [fault('kill', 'n1'), fault('halves', 'n2')]],
  ['while all instances are killed', false, call('shop-1'), [fault('kill', 'shop-1', 'shop-2')]],
])('a call %s counts as aimed at a faulty process: %s', (_, expected, made, faults) => {
  expect(isAimed(made, faults, GROUPS)).toBe(expected);
});

test('the chart separates aimed calls without success, and the text of a fault stays text', () => {
  const faults = [{ ...fault('<i>', 'n1'), what: '<b>' }];
  const calls = [call('n1'), call('n1', 1600, 'unknown'), call('n1', 1700, 'ok'), call('n2')];
  const svg = drawChart({ calls, faults, loadMs: 4000, isAimed: (made) => isAimed(made, faults, GROUPS) });
  expect(svg).toMatch(/succeeded \(1\).*faulty process \(2\).*unknown outcome \(0\).*refused \(1\)/su);
  expect(svg).toContain('&#60;i&#62;: &#60;b&#62;');
  expect(svg).not.toMatch(/<[bi]>|NaN/u);
});

test('the headline says what ran, and mentions a missing fault only if it was named', () => {
  const extent: Extent = {
    ok: 500,
    loadMs: 60_000,
    nodes: 3,
    faults: [fault('pause'), fault('kill'), fault('pause')],
    nemeses: Object.entries({ kill: 1, pause: 2, wipe: 0, ring: 0 }).map(([name, injected]) => {
      return { name, about: '', skipped: null, injected, passed: 0 };
    }),
    workloads: [],
    named: [],
    checks: ['equal replicas'],
  };
  const ran = 'All checks passed: 500 operations succeeded under 3 faults of 2 kinds on 3 nodes in 60 s.';
  expect(headline(extent)).toBe(ran);
  expect(headline({ ...extent, named: ['kill', 'wipe', 'partition'] })).toBe(`${ran} Skipped: wipe.`);
  expect(coverage(extent)).toEqual(['Faults: kill, pause ×2.', 'Checks: equal replicas.']);
});
