/**
 * Runs each sample that changes shared state with two callers at once. Readers copy samples into
 * services with several instances, and a single caller never shows a lost or doubled update.
 */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { PostgresServer } from '../../support/processes/postgres.ts';
import { needs } from '../../support/needs.ts';
import { ExampleCluster } from '../example-cluster.ts';
import { blocksOf, PAGES, type Block } from '../../support/pages.ts';
import { raceInSimulator, raceOnServers, type Race } from './race.ts';
import { EXEMPT, OF_CLIENT, OF_KIT, ON_SERVERS } from './races.ts';

const MANUAL = /^(?:README\.md$|docs\/(?!(?:adr|api|internals)\/))/u;
const BLOCKS = PAGES.filter((page) => MANUAL.test(page)).flatMap(blocksOf);

/** Signs of a change to shared state. Calls of `run` are none, since a run has one owner. */
const CHANGES = [
  /(?<!\brun)\.(?:update|txn?|transact|lock|withLock|withElection|semaphore|counter|entities|execute|startRun)[(<]/u,
  /Fence\(|instance\.run\(/u,
  /\.get\([^]*\.(?:put|set|delete)\(/u,
];
/** A sample that is a test makes its own state. */
const IS_TEST = /^(?:test|it)\(/mu;

function blockWith(page: string, text: string): Block {
  const found = BLOCKS.filter((block) => block.page === page && block.code.includes(text));
  if (found.length !== 1) throw new Error(`${found.length} blocks of ${page} have "${text}": correct races.ts`);
  return found[0]!;
}

const named = (races: readonly Race[]): [string, Race][] => races.map((race) => [race.sample.join(': '), race]);
const SIMULATED = named([...OF_CLIENT, ...OF_KIT]);

test('each sample that changes shared state has a race, or a reason for none', () => {
  const samples = [...OF_CLIENT, ...OF_KIT, ...ON_SERVERS].map(({ sample }) => sample);
  const listed = new Set([...samples, ...EXEMPT].map(([page, text]) => blockWith(page, text)));
  const changing = BLOCKS.filter(({ code }) => CHANGES.some((sign) => sign.test(code)) && !IS_TEST.test(code));
  const missing = changing.filter((block) => !listed.has(block)).map(({ page, line }) => `${page}:${line}`);
  expect(missing, 'add these samples to races.ts').toEqual([]);
});

test.for(SIMULATED)('two callers lose and double nothing in %s', async ([, race]) => {
  expect(await raceInSimulator(race, blockWith(...race.sample).code)).toMatchObject(race.expected);
});

test.for(SIMULATED.filter(([, race]) => race.defect !== undefined))('a planted race shows in %s', async ([, race]) => {
  const [from, to] = race.defect!;
  const racy = blockWith(...race.sample).code.replace(from, to);
  expect(await raceInSimulator(race, racy)).not.toMatchObject(race.expected);
});

describe('with HTTP and PostgreSQL', needs('postgres'), () => {
  let cluster: ExampleCluster;
  let database: PostgresServer;

  beforeAll(async () => {
    cluster = new ExampleCluster();
    [database] = await Promise.all([PostgresServer.start(), cluster.add('voter')]);
  });

  afterAll(async () => {
    await cluster.close();
    await database.stop();
  });

  test.for(named(ON_SERVERS))('two callers lose and double nothing in %s', async ([, race]) => {
    const { code } = blockWith(...race.sample);
    expect(await raceOnServers(race, code, cluster.first, database.url)).toMatchObject(race.expected);
  });
});
