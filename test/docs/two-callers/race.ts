/**
 * Runs the text of a sample in two callers at once, and returns what they have done. The callers
 * are simulated processes, unless the sample needs real sockets or PostgreSQL.
 */
import { randomUUID } from 'node:crypto';
import { stripTypeScriptTypes } from 'node:module';
import { setTimeout } from 'node:timers/promises';
import { format } from 'node:util';
import { compileFunction } from 'node:vm';
import Fastify from 'fastify';
import pg from 'pg';
import * as z from 'zod';

import * as clientExports from '../../../src/client/index.ts';
import type { Client } from '../../../src/client/index.ts';
import type { EmbeddedNode } from '../../../src/index.ts';
import * as kitExports from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { freePorts } from '../../support/processes/ports.ts';

export interface Race {
  /** The page, and a text that only this block of the page has. */
  readonly sample: readonly [page: string, text: string];
  /** Statement of the sample that stores its first value. It runs once, before both callers. */
  readonly seed?: RegExp;
  /** SQL that prepares the common database. */
  readonly tables?: string;
  /** Code that each caller runs around the sample, in place of the reader's program. */
  readonly before?: string;
  readonly after?: string;
  /** Simulated time that passes after the callers, for a flow that sleeps. */
  readonly skip?: `${number}m`;
  /** Expression for the stored state, which is read when both callers have ended. */
  readonly state?: string;
  /** `effects`: first arguments of `effect` and `console.log`, sorted. */
  readonly expected: { readonly effects?: readonly unknown[]; readonly state?: unknown };
  /** Replacement that makes the sample racy, and so must change the outcome. */
  readonly defect?: readonly [from: string | RegExp, to: string];
}

export interface Outcome {
  readonly effects: readonly string[];
  readonly state: unknown;
}

/** Runs a block with the exports of Kvorum and `own` in scope, in place of its imports. */
function evaluate(code: string, own: object): Promise<unknown> {
  const names = { ...clientExports, ...kitExports, z, ...own };
  const body = code.replaceAll(/^import .*|^export /gmu, '');
  const source = `return ${stripTypeScriptTypes(`(async () => {${body}\n})()`)}`;
  return Reflect.apply(compileFunction(source, Object.keys(names)), null, Object.values(names)) as Promise<unknown>;
}

function programOf({ before = '', after = '', seed }: Race, code: string): string {
  const sample = seed === undefined ? code : code.replace(seed, 'if (caller === 0) $& await together();');
  return `${before};\nawait together();\n${sample};\n${after}`;
}

/** Returns the names that both callers share. */
function commonNames(effects: string[], sleep: (ms: number) => Promise<void>): object {
  const effect = (what: unknown): void => void effects.push(format(what));
  let releaseFirst: (() => void) | null = null;
  let isPaid = false;
  return {
    effect,
    sleep,
    shared: {},
    console: { log: effect, error: effect },
    /** Resolves when the other caller has called it too. */
    together: (): Promise<void> =>
      new Promise((resolve) => {
        const release = releaseFirst;
        releaseFirst = release === null ? resolve : null;
        if (release === null) return;
        release();
        resolve();
      }),
    /** Checks and then acts, so calls that overlap pay twice. */
    async pay(): Promise<string> {
      if (isPaid) return 'paid before';
      await sleep(300);
      isPaid = true;
      effect('paid');
      return 'paid';
    },
  };
}

function namesOf(client: Client): object {
  return { client, connect: () => client, stored: async (key: string) => (await client.get(key))?.value };
}

export async function raceInSimulator(race: Race, code: string): Promise<Outcome> {
  const cluster = await simCluster({ seed: 3, nodes: 1 });
  try {
    const effects: string[] = [];
    const common = commonNames(effects, (ms) => new Promise((resolve) => void cluster.time.schedule(ms, resolve)));
    const db = cluster.database();
    db.exec(race.tables ?? '');
    const programs: Promise<unknown>[] = [];
    for (const caller of [0, 1]) {
      const app = await cluster.startProcess((options) => Promise.resolve(options), { db });
      await app.run((options) => {
        const program = evaluate(programOf(race, code), {
          ...common,
          ...namesOf(cluster.client()),
          caller,
          process: { env: {}, argv: [] },
          // The simulated cluster and database replace those that the sample names.
          service: (name: string, own: object = {}) => kitExports.service(name, { ...own, ...options }),
          sqlite: () => null,
          DatabaseSync: new Proxy(Object, { construct: () => db }),
        });
        programs.push(program);
        // `Promise.all` below reports the error.
        program.catch(() => undefined);
        return Promise.resolve();
      });
    }
    await cluster.run(Promise.all(programs));
    if (race.skip !== undefined) {
      await cluster.advance('10s');
      await cluster.skip(race.skip);
      await cluster.advance('15s');
    }
    const column = (sql: string): unknown[] =>
      db
        .prepare(sql)
        .all()
        .flatMap((row) => Object.values(row));
    const state = await cluster.run(evaluate(`return ${race.state ?? ''}`, { ...namesOf(cluster.client()), column }));
    return { effects: effects.toSorted(), state };
  } finally {
    cluster.close();
  }
}

export async function raceOnServers(race: Race, code: string, node: EmbeddedNode, url: string): Promise<Outcome> {
  const effects: string[] = [];
  const pool = new pg.Pool({ connectionString: url });
  const common = {
    ...commonNames(effects, (ms) => setTimeout(ms)),
    pool,
    pg: { Pool: new Proxy(Object, { construct: () => pool }) },
  };
  const scope = `${randomUUID()}/`;
  const callers = (await freePorts(2)).map((port) => ({
    port,
    client: node.client(),
    app: Fastify({ forceCloseConnections: true }),
  }));
  try {
    await pool.query(
      `drop schema if exists public, kvorum cascade; create schema public; ${clientExports.FENCE_SQL.table}; ${race.tables ?? ''}`,
    );
    const names = callers.map(({ port, client, app }, caller) => ({
      ...common,
      ...namesOf(client.scoped(scope)),
      caller,
      app,
      port,
      address: `127.0.0.1:${port}`,
      Fastify: () => app,
      process: { env: { PORT: port }, once: () => undefined },
      column: async (text: string) => (await pool.query<unknown[]>({ text, rowMode: 'array' })).rows.flat(),
    }));
    await Promise.all(names.map((own) => evaluate(programOf(race, code), own)));
    return { effects: effects.toSorted(), state: await evaluate(`return ${race.state ?? ''}`, names[0]!) };
  } finally {
    await Promise.all(callers.map(({ client, app }) => client.close().then(() => app.close())));
    await pool.end();
  }
}
