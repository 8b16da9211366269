/** `service.runs` for runs that are written directly: its pages, its work, and its options. */
import { DatabaseSync } from 'node:sqlite';
import { expect, onTestFinished, test } from 'vitest';

import { seedCluster, seedDatabase, type SeededRun } from '../../../../bench/stored-runs.ts';
import type { Client } from '../../../../src/client/index.ts';
import { deleteOldRuns } from '../../../../src/kit/flow/record/old-runs.ts';
import { sqlite, type Database, type RunsOptions } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import { seededRandom } from '../../../support/random.ts';
import { TEST_SEED } from '../../../support/seed.ts';
import { kitEnvironment, simService } from '../../sim.ts';
import { endedLives, ListModel } from './list-model.ts';

/** Starts a producer, and counts what it reads. */
async function open(hasDatabase: boolean) {
  const cluster = await simCluster({ seed: 7, nodes: 1 });
  onTestFinished(() => cluster.close());
  const file = new DatabaseSync(':memory:');
  const database = sqlite(file, { environment: kitEnvironment(cluster) });
  const work = { keys: 0, requests: 0, rows: 0, plans: [] as string[] };
  const query: Database['query'] = async (text, values) => {
    const plan = await database.query<{ readonly detail: string }>(`explain query plan ${text}`, values);
    work.plans.push(...plan.rows.map(({ detail }) => detail).filter((detail) => detail.includes('kit_run')));
    const result = await database.query<never>(text, values);
    work.rows += result.rows.length;
    return result;
  };
  const db = new Proxy(database, {
    get: (_, name: keyof Database) =>
      name === 'query' ? query : typeof database[name] === 'function' ? database[name].bind(database) : database[name],
  });
  const client = cluster.client();
  for (const name of ['list', 'keys', 'get', 'count', 'txn'] as const) {
    const call = client[name].bind(client) as (
      ...args: unknown[]
    ) => Promise<{ entries?: unknown[]; responses?: unknown[] } | null>;
    const counted = async (...args: unknown[]): Promise<unknown> => {
      const answer = await call(...args);
      work.requests++;
      work.keys += (answer?.entries ?? answer?.responses)?.length ?? 1;
      return answer;
    };
    Object.assign(client, { [name]: counted } as Partial<Client>);
  }
  const shop = simService(cluster, 'shop', { cluster: client, ...(hasDatabase && { db }) });
  await cluster.run(shop.start({ producer: true }));
  onTestFinished(() => cluster.run(shop.close()));
  return {
    cluster,
    file,
    database,
    work,
    inCluster: (runs: readonly SeededRun[]) => cluster.run(seedCluster(cluster.client(), 'shop', runs)),
    inDatabase: (runs: readonly SeededRun[]) => cluster.run(seedDatabase(database, 'shop', runs)),
    list: (options: RunsOptions) => {
      Object.assign(work, { keys: 0, requests: 0, rows: 0, plans: [] });
      return cluster.run(shop.runs(options));
    },
  };
}

/** Each 100th run has failed, has the seller 0, and belongs to the flow `rare`. */
function manyRuns(count: number): SeededRun[] {
  return Array.from({ length: count }, (_, i) => ({
    flow: i % 100 === 0 ? 'rare' : 'pay',
    id: String(i),
    state: i % 100 === 0 ? 'failed' : 'finished',
    startedAt: 1_000_000 + i,
    tags: { seller: String(i % 100), shop: 'one' },
  }));
}

test.each([1, 2, 3])('only the newest row of an id decides whether and where it is listed (%i)', async (round) => {
  const { inDatabase, inCluster, list } = await open(true);
  const model = new ListModel(seededRandom(TEST_SEED + round));
  const lives = endedLives(model, 60);
  await inDatabase(lives);
  // The cluster still has some results, and has runs that were restarted after their last row.
  const present = [...model.runs.values()].filter(() => model.pick([true, false])) as SeededRun[];
  const changed = present.map((run) =>
    model.pick([run, { ...run, state: 'waiting' as const, startedAt: run.startedAt + 4, tags: model.newTags() }]),
  );
  for (const run of changed) model.set(run);
  await inCluster(changed);
  await model.compare(list, 60);
});

test.each([1, 2, 3])('keys of the index that a restart has left behind list no run twice (%i)', async (round) => {
  const { inCluster, list } = await open(false);
  const model = new ListModel(seededRandom(TEST_SEED + round));
  for (const life of endedLives(model, 60)) await inCluster([life]);
  await model.compare(list, 60);
});

test('a page for a tag, a problem or a flow reads no other runs of the cluster', async () => {
  const { inCluster, list, work } = await open(false);
  await inCluster(manyRuns(5000));
  const filters: RunsOptions[] = [{ tags: { shop: 'one' } }, { state: 'failed' }, { tags: { shop: 'one', seller: 0 } }];
  for (const filter of filters) {
    const { nextCursor } = await list({ ...filter, limit: 10 });
    expect((await list({ ...filter, limit: 10, cursor: nextCursor })).runs).toHaveLength(10);
    // The key of the index, the record and the result of 11 runs, and the counts of two terms.
    expect(work.keys).toBeLessThanOrEqual(3 * 11 + 2);
  }
  expect((await list({ flow: { name: 'rare' }, limit: 10 })).runs).toHaveLength(10);
  expect(work.keys).toBeLessThanOrEqual(50 + 2 * 11 + 3);
  expect(work.requests).toBeLessThanOrEqual(256 + 5);
});

test.each<[RunsOptions, RegExp]>([
  [{ tags: { seller: 0 } }, /kit_run_tags .*tag=\? AND position>\?/u],
  [{ state: 'failed' }, /kit_runs_failed/u],
  [{ flow: { name: 'rare' } }, /service=\? AND flow=\?\)/u],
])('a page for %j uses an index of the database', async (filter, index) => {
  const { inDatabase, list, work } = await open(true);
  await inDatabase(manyRuns(2000));
  expect((await list({ ...filter, limit: 10 })).runs).toHaveLength(10);
  expect(work.rows).toBeLessThanOrEqual(2 * 11);
  expect(work.plans.filter((plan) => !index.test(plan) && !plan.includes('AND id=?'))).toEqual([]);
});

test('a list writes nothing to the log', async () => {
  const { cluster, inCluster, list } = await open(false);
  await inCluster(manyRuns(10));
  const appliedIndex = (): unknown => cluster.nodes[0]!.node.cluster().members[0]!.appliedIndex;
  const before = appliedIndex();
  expect(before).toBeGreaterThan(0);
  await list({ tags: { shop: 'one' } });
  expect(appliedIndex()).toBe(before);
});

test('a run without tags has no row for them, and tags are deleted after keepRuns, also without their row', async () => {
  const { cluster, file, database, inDatabase } = await open(true);
  const environment = kitEnvironment(cluster);
  const now = Math.floor(environment.wallNow());
  const run = { flow: 'pay', state: 'finished', startedAt: now - 5000, tags: { customer: 'ann' } } as const;
  await inDatabase([
    { ...run, id: 'plain', tags: undefined },
    { ...run, id: 'old' },
    { ...run, id: 'lost' },
    { ...run, id: 'new', startedAt: now },
  ]);
  const tagged = (): unknown[] =>
    file
      .prepare('select position from kit_run_tags')
      .all()
      .map((row) => String(row['position']).slice(21));
  expect(tagged()).toHaveLength(3);
  file.exec("delete from kit_runs where id = 'lost'");
  await cluster.run(deleteOldRuns({ environment, service: 'shop' }, database, 1000, new AbortController().signal));
  expect(tagged()).toEqual(['new']);
  expect(JSON.stringify(file.prepare('select * from kit_done').all())).not.toContain('ann');
});

test.each<[unknown, string]>([
  [{ tags: { customer: undefined } }, 'the tag customer has no value'],
  [{ tags: { plan: 'pro', customer: null } }, 'the tag customer has no value'],
  [{ tags: { customer: NaN } }, 'the tag customer must be'],
  [{ tags: new Map([['customer', '1']]) }, 'tags must be an object'],
  [{ tags: null }, 'tags must be an object'],
  [{ tag: { customer: '1' } }, 'use tags'],
  [{ flow: 7 }, 'flow must be'],
  [{ state: 'open' }, 'state must be one of'],
  [{ idPrefix: 4 }, 'idPrefix must be'],
  [{ since: '1h' }, 'since must be a Date'],
  [{ until: new Date('never') }, 'until must be a Date'],
  [{ limit: 0 }, 'limit must be'],
  [{ limit: 1001 }, 'limit must be'],
  [{ cursor: 'abc' }, 'cursor must be'],
])('the options %j are refused', async (options, text) => {
  const { list } = await open(false);
  await expect(async () => await list(options as RunsOptions)).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
    message: expect.stringContaining(text),
  });
});
