/**
 * The schema tools of Drizzle and Prisma leave the kit's tables alone (ADR 0105). The tools of
 * Prisma 7 are missing here, because they download their engine from outside the npm registry.
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../../src/index.ts';
import { kitTables } from '../../../src/kit/database/tables.ts';
import { postgres, service } from '../../../src/kit/index.ts';
import type { Flow, Service } from '../../../src/kit/index.ts';
import { until } from '../../../src/lab/until.ts';
import { needs } from '../../support/needs.ts';
import { PostgresServer } from '../../support/processes/postgres.ts';

const TABLES = kitTables('postgres').map(({ name }) => name);
const NEXT_MAJORS = join(import.meta.dirname, 'next-majors');

/** A user's project with the table `orders`. */
const PROJECT = {
  'package.json': '{ "type": "module" }',
  'schema.ts': `import { integer, pgTable, text } from 'drizzle-orm/pg-core';
    export const orders = pgTable('orders', { id: text().primaryKey(), total: integer().notNull() });`,
  'drizzle.config.ts': `export default {
    dialect: 'postgresql', schema: './schema.ts', dbCredentials: { url: process.env.DATABASE_URL } };`,
  'filtered.config.ts': `import config from './drizzle.config.ts';
    export default { ...config, schemaFilter: ['public'] };`,
  'contract.prisma': `// use prisma-8
    capabilities {
      +postgres15
      +postgresDriver
    }
    model orders {
      id    String @id
      total Int
    }`,
  'prisma.config.ts': `import { defineConfig } from '@prisma/orm-postgres/config';
    import { definePrismaConfig } from 'prisma/config';
    export default definePrismaConfig({
      orm: defineConfig({ contract: './contract.prisma', db: { connection: process.env.DATABASE_URL } }) });`,
};

/** Gives drizzle-kit 1.0 the consent that `--force` gives in a terminal. */
const CONSENT = JSON.stringify([
  { type: 'create', kind: 'table', entity: ['public', 'orders'] },
  { type: 'confirm_data_loss', kind: 'schema', entity: ['kvorum'] },
  ...TABLES.map((name) => ({ type: 'confirm_data_loss', kind: 'table', entity: ['kvorum', name] })),
]);

/** Runs a command line in the project. Rejects if the command fails. */
type Shell = (command: string) => Promise<unknown>;

describe('PostgreSQL', needs('postgres'), () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-schema-tools-'));
  let server: PostgresServer;
  let node: Awaited<ReturnType<typeof startNode>>;
  let databases = 0;

  beforeAll(async () => {
    server = await PostgresServer.start();
    node = await startNode({ dataDir: join(directory, 'node'), listen: '127.0.0.1:0' });
  });

  afterAll(async () => {
    await node.close();
    await server.stop();
    rmSync(directory, { recursive: true });
  });

  function createProject(packages: string, url: string): Shell {
    const cwd = mkdtempSync(join(directory, 'project-'));
    symlinkSync(join(packages, 'node_modules'), join(cwd, 'node_modules'));
    for (const [name, text] of Object.entries(PROJECT)) writeFileSync(join(cwd, name), text);
    const env = { ...process.env, DATABASE_URL: url, CI: 'true', DO_NOT_TRACK: '1' };
    return (command) => {
      const [program, ...args] = command.split(' ');
      return promisify(execFile)(join(cwd, 'node_modules/.bin', program!), args, { cwd, env });
    };
  }

  async function startShop(name: string, pool: pg.Pool): Promise<{ shop: Service; checkout: Flow<unknown, unknown> }> {
    const shop = service(name, { cluster: node.client(), db: postgres(pool) });
    onTestFinished(() => shop.close());
    const checkout = shop.flow('checkout', async (run) => {
      await run.tx('reserve', async (tx) => void (await tx.query('select 1')));
      return await run.waitFor('packed', { timeout: '1d' });
    });
    await shop.start();
    return { shop, checkout };
  }

  /** Returns the rows and indexes of the kit's tables, and the domain in `public`. */
  async function contentOf(pool: pg.Pool): Promise<Record<string, unknown[]>> {
    const queries = Object.entries({
      ...Object.fromEntries(TABLES.map((name) => [name, `select t::text from kvorum.${name} t order by 1`])),
      indexes: "select indexdef from pg_indexes where schemaname = 'kvorum' order by 1",
      domain: "select 'text'::public.kit_outbox",
    });
    const content: Record<string, unknown[]> = {};
    for (const [name, query] of queries) content[name] = (await pool.query(query)).rows;
    return content;
  }

  /** Runs `work` between two starts of a service with an open run. Resolves with its pool. */
  async function expectSurvival(packages: string, work: (shell: Shell) => Promise<unknown>): Promise<pg.Pool> {
    const name = `shop${++databases}`;
    const admin = new pg.Pool({ connectionString: server.url });
    await admin.query(`create database ${name}`);
    await admin.end();
    const url = new URL(name, server.url).href;
    const pool = new pg.Pool({ connectionString: url });
    onTestFinished(() => pool.end());

    const first = await startShop(name, pool);
    await first.shop.tx((tx) => tx.start(first.checkout, '42', null), { once: 'order 42' });
    await until(async () => (await contentOf(pool))['kit_journals']!.length > 0, { what: 'the copy of the run' });
    await first.shop.close();
    const before = await contentOf(pool);
    expect(before['kit_outbox']).toHaveLength(1);

    await work(createProject(packages, url));
    expect(await contentOf(pool)).toEqual(before);

    const { shop, checkout } = await startShop(name, pool);
    await shop.tx((tx) => tx.send(checkout, '42', 'packed', 'P-7'));
    const result = await until(async () => (await shop.run(checkout, '42'))?.result, { what: 'the end of the run' });
    expect(result).toEqual({ data: 'P-7' });
    return pool;
  }

  test.each([
    ['drizzle-kit 0.31', import.meta.dirname, ['drizzle-kit push']],
    ['drizzle-kit 0.31', import.meta.dirname, ['drizzle-kit push --force']],
    ['drizzle-kit 1.0', NEXT_MAJORS, ['drizzle-kit push --force --config filtered.config.ts']],
    ['Prisma 8', NEXT_MAJORS, ['prisma contract emit', 'prisma db update']],
    ['Prisma 8', NEXT_MAJORS, ['prisma contract emit', 'prisma migration plan --name orders', 'prisma db migrate']],
  ])('%s creates its table, and keeps those of the kit (%#)', async (_, packages, commands) => {
    const pool = await expectSurvival(packages, async (shell) => {
      for (const command of commands) await shell(command);
    });
    expect((await pool.query('select id, total from public.orders')).rows).toEqual([]);
  });

  test('drizzle-kit 1.0 without a schemaFilter tries to drop the tables of the kit, and fails', async () => {
    await expectSurvival(NEXT_MAJORS, async (shell) => {
      const failure = await shell(`drizzle-kit push --force --hints ${CONSENT}`).catch((error: unknown) => error);
      expect(JSON.stringify(failure)).toContain('because other objects depend on it');
    });
  });
});
