import { expect, test } from 'vitest';
import {
  descendsFrom,
  hasResumed,
  lineageAfter,
  lineOf,
  tokenIssuersOf,
  type Descent,
} from '../../../src/node/records/lineage.ts';
import { encodeHeader, lineageIn, MAX_HEADER_BYTES } from '../../../src/storage/snapshot-file/snapshot-format.ts';
import { Random } from '../../../src/testing/random.ts';
import { TEST_SEED } from '../../support/seed.ts';

/** A cluster, with what lists without a limit would know of it. */
interface Model extends Descent {
  readonly ancestors: readonly Model[];
  /** The ancestors since the last restore. */
  readonly resumed: readonly Model[];
  /** The clusters whose tokens are valid. */
  readonly issuers: readonly Model[];
}

const SEEDS = [0, 1, 2, 3, 4].map((at) => TEST_SEED + at);
const idOf = (number: number): string => String(2n ** 64n - 1n - BigInt(number));

test.each(SEEDS)('a lineage knows its ancestors after any number of resumptions: seed %i', (seed) => {
  const random = new Random(seed);
  const all: Model[] = [{ clusterId: idOf(0), ancestors: [], resumed: [], issuers: [] }];
  for (let restores = 0; all.length < 200;) {
    const isResumed = restores === 12 || !random.chance(0.03);
    const [former, keepsTokens] = isResumed ? [all.at(-1)!, true] : [random.pick(all), random.chance(0.8)];
    restores += Number(!isResumed);
    all.push({
      clusterId: idOf(all.length),
      ...lineageIn(JSON.parse(JSON.stringify(lineageAfter(former, keepsTokens, isResumed)))),
      ancestors: [...former.ancestors, former],
      resumed: isResumed ? [...former.resumed, former] : [],
      issuers: keepsTokens ? [...former.issuers, former] : [],
    });
  }
  for (const later of all.filter(() => random.chance(0.2))) {
    const ids = (holds: (earlier: Model) => boolean): string[] => all.filter(holds).map(({ clusterId }) => clusterId);
    expect(ids((one) => descendsFrom(later, one))).toEqual(ids((one) => later.ancestors.includes(one)));
    expect(ids((one) => hasResumed(later, one))).toEqual(ids((one) => later.resumed.includes(one)));
    const accepts = (one: Model): boolean => tokenIssuersOf(later.lineage).includes(lineOf(one).id);
    expect(ids((one) => later.ancestors.includes(one) && accepts(one))).toEqual(
      ids((one) => later.issuers.includes(one)),
    );
  }
});

test('the longest lineage fits into the header of a backup', () => {
  let cluster: Descent = { clusterId: idOf(0) };
  for (let number = 1; number < 2000; number++)
    cluster = { clusterId: idOf(number), lineage: lineageAfter(cluster, true, number % 50 !== 0) };
  const most = Number.MAX_SAFE_INTEGER;
  const numbers = {
    index: most,
    term: most,
    revision: most,
    time: most,
    featureLevel: 99,
    clusterLevel: 99,
    sum: most,
    leadMs: most,
  };
  expect(encodeHeader({ ...cluster, ...numbers }).length).toBeLessThan(MAX_HEADER_BYTES - 400);
});
