/** `service.runs` on a real PostgreSQL, also for a role that may not create tables. */
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { seedDatabase } from '../../bench/stored-runs.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { deleteOldTags } from '../../src/kit/flow/record/runs-table.ts';
import { kitTableStatements, postgres, service, type Database } from '../../src/kit/index.ts';
import { endedLives, ListModel } from '../kit/flow/record/list-model.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';
import { seededRandom } from '../support/random.ts';
import { TEST_SEED } from '../support/seed.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

describe('PostgreSQL', needs('postgres'), () => {
  const directory = suiteDirectory();
  let server: PostgresServer;
  let node: EmbeddedNode;

  beforeAll(async () => {
    server = await PostgresServer.start();
    node = await startNode({ dataDir: directory, http: { port: 0 } });
  });
  afterAll(() => Promise.all([node.close({ drainTimeoutMs: 0 }), server.stop()]));

  function open(database: string, user = 'postgres'): pg.Pool {
    const pool = new pg.Pool({ host: '127.0.0.1', port: Number(new URL(server.url).port), database, user });
    onTestFinished(() => pool.end());
    return pool;
  }

  function shopOn(name: string, db: Database) {
    const shop = service(name, { cluster: node.url!, db });
    onTestFinished(() => shop.close());
    return shop;
  }

  test('pages are those of the model, even if the database does not sort by bytes', async () => {
    await open('postgres').query(
      "create database icu template template0 encoding 'utf8' locale_provider icu icu_locale 'en'",
    );
    const db = postgres(open('icu'));
    const shop = shopOn('shop', db);
    await shop.start({ producer: true });
    const model = new ListModel(seededRandom(TEST_SEED));
    const lives = endedLives(model, 80);
    // An owner may store a row again.
    for (const runs of [lives, lives.slice(40)]) await seedDatabase(db, 'shop', runs);
    await model.compare((options) => shop.runs(options), 60);
    expect(await deleteOldTags(db, 'shop', Date.now(), 7)).toBe(7);
  });

  test('with the tables of 0.10.0, a role without DDL works until a flow has tags, which need a migration', async () => {
    await open('postgres').query('create database old');
    const admin = open('old');
    const migrate = (): Promise<unknown> =>
      admin.query(`${kitTableStatements('postgres').join(';')}; grant usage on schema kvorum to app;
        grant select, insert, update, delete on all tables in schema kvorum to app`);
    await admin.query('create role app login');
    await migrate();
    await admin.query('drop table kvorum.kit_run_tags cascade; drop index kvorum.kit_runs_failed');
    const pool = open('old', 'app');
    const refusal = { code: 'ERR_CONFIG', message: expect.stringMatching(/kit_run_tags.*kvorum kit tables/u) };

    const plain = shopOn('billing', postgres(pool));
    await plain.start().then(() =>
      plain.execute(
        plain.flow('pay', () => 1),
        '1',
      ),
    );
    expect((await plain.runs()).runs).toMatchObject([{ id: '1', state: 'finished' }]);
    expect((await plain.runs({ state: 'failed' })).runs).toEqual([]);
    await expect(plain.runs({ tags: { seller: 1 } })).rejects.toMatchObject(refusal);
    await plain.close();

    const tagged = () => {
      const shop = shopOn('billing', postgres(pool));
      return { shop, pay: shop.flow('pay', (_, seller: number) => seller, { tags: (seller) => ({ seller }) }) };
    };
    await expect(tagged().shop.start()).rejects.toMatchObject(refusal);
    await migrate();
    const { shop, pay } = tagged();
    await shop.start();
    await shop.execute(pay, '2', 7);
    expect((await admin.query('select tag from kvorum.kit_run_tags')).rows).toEqual([{ tag: 'seller=7' }]);
  });
});
