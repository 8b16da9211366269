/** `withFence` closes the connections that a failover has left on a replica. */
import pg from 'pg';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { FENCE_SQL, withFence } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

const MAX = 3;
/** Makes a session refuse writes, as a replica does. With the sleep, each session gets one. */
const READ_ONLY = "select set_config('default_transaction_read_only', 'on', false), pg_sleep(0.2)";

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  beforeAll(async () => {
    server = await PostgresServer.start();
  });
  afterAll(() => server.stop());

  function open(driver: string): { readonly db: object; readonly run: (text: string) => PromiseLike<unknown> } {
    if (driver === 'pg') {
      const pool = new pg.Pool({ connectionString: server.url, max: MAX });
      onTestFinished(() => pool.end());
      return { db: pool, run: (text) => pool.query(text) };
    }
    const connect = (driver === 'postgres' ? postgres : postgres3) as typeof postgres3;
    const sql = connect(server.url, { max: MAX, onnotice: () => undefined });
    onTestFinished(() => sql.end({ timeout: 0 }));
    return { db: sql, run: (text) => sql.unsafe(text) };
  }

  const cases = ['pg', 'postgres', 'postgres 3'].flatMap((driver) => [true, false].map((is) => [driver, is] as const));

  test.each(cases)('with %s, a read-only connection fails at most one call (claimed: %s)', async (driver, is) => {
    const { db, run } = open(driver);
    const holder = { name: 'a', token: 1 };
    const call = (): Promise<string> => withFence(db as pg.Pool, holder, () => 'done');
    await run(FENCE_SQL.table);
    if (is) await call();
    await Promise.all(Array.from({ length: MAX }, async () => await run(READ_ONLY)));
    const outcomes: unknown[] = [];
    for (let i = 0; i < 3 * MAX; i++) outcomes.push(await call().catch((error: { code: string }) => error.code));
    expect(outcomes[0]).toBe('25006');
    expect(new Set(outcomes.slice(MAX))).toEqual(new Set(['done']));
  });
});
