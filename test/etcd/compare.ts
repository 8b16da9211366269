/**
 * Sends the same calls to a real etcd and to Kvorum, and compares answers, status codes and error
 * texts. Exits with 1 if they differ in a way that compare/differences.ts does not list.
 *
 *     node test/etcd/compare.ts [--only PATTERN] [--seed 1] [--seeds 10] [--verbose]
 */
import { parseArgs } from 'node:util';

import { CASES } from './compare/all-cases.ts';
import { randomCase } from './compare/cases/random-cases.ts';
import { Comparison, shorten } from './compare/comparison.ts';
import { findReference, NO_REFERENCE } from './etcd-server.ts';

/** Later differences of a case mostly follow from the first ones. */
const MAX_FAULTS_SHOWN = 8;
const RANDOM_CALLS = 500;

const { values } = parseArgs({
  options: {
    only: { type: 'string', default: '' },
    seed: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '10' },
    verbose: { type: 'boolean', default: false },
  },
});
const [seed, seeds] = [Number(values.seed), Number(values.seeds)];
if (!Number.isSafeInteger(seed) || !Number.isSafeInteger(seeds) || seeds < 0) {
  console.error('--seed and --seeds take whole numbers');
  process.exit(2);
}
const random = Array.from({ length: seeds }, (_, at) => randomCase(seed + at, RANDOM_CALLS));
const cases = [...CASES, ...random].filter(({ name }) => new RegExp(values.only, 'i').test(name));
const reference = findReference();
if (reference === null || cases.length === 0) {
  console.error(`cannot compare: ${reference === null ? NO_REFERENCE : `no case matches ${values.only}`}`);
  process.exit(2);
}

const comparison = await Comparison.start(reference, { hasSlowCases: cases.some(({ isSlow }) => isSlow === true) });
const total = { steps: 0, intended: 0, faults: 0 };
try {
  for (const subject of cases) {
    const began = performance.now();
    const { steps, intended, faults } = await comparison.run(subject);
    const seconds = ((performance.now() - began) / 1000).toFixed(1);
    console.log(`${faults.length === 0 ? 'same   ' : 'DIFFERS'} ${subject.name} (${steps.length} steps, ${seconds} s)`);
    for (const { what, outcome } of values.verbose ? steps : []) {
      console.log(`  ${shorten(what)}\n    etcd: ${shorten(JSON.stringify(outcome))}`);
    }
    for (const { reason } of intended) console.log(`  intended difference: ${reason}`);
    for (const fault of faults.slice(0, MAX_FAULTS_SHOWN)) console.log(`  ${fault}`);
    total.steps += steps.length;
    total.intended += intended.length;
    total.faults += faults.length;
  }
} finally {
  await comparison.stop();
}
console.log(
  `${cases.length} cases, ${total.steps} steps: ${total.intended} intended and ${total.faults} other differences`,
);
process.exitCode = total.faults === 0 ? 0 : 1;
