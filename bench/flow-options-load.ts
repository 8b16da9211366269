/**
 * An instance of the case `flow-options`. It declares one flow for each variant. For each line of
 * its input, it executes a `Batch` or nothing, and prints its `Usage` so far.
 */
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import type * as Kit from '../src/kit/index.ts';
import { requireFrom } from './peer-packages.ts';

export interface InstanceOptions {
  readonly name: string;
  readonly endpoints: readonly string[];
  /** URL of PostgreSQL. Null for a service without a database. */
  readonly database: string | null;
  /** Checkout whose kit runs the flow `plain`, and no other. Null: this one, with all flows. */
  readonly checkout: string | null;
  /** Number of instances of the service. */
  readonly instances: number;
}

export interface Batch {
  /** Names of flows have the same length, because keys contain them. */
  readonly flow: 'plain' | 'label' | 'ample' | 'local' | 'total';
  readonly idPrefix: string;
  readonly runs: number;
  readonly callers: number;
  /** Duration of the first step. */
  readonly waitMs: number;
}

export interface Usage {
  readonly cpuUs: number;
  /** Statements that change the database. */
  readonly statements: number;
}

type Input = { seller: string; waitMs: number };

/** A multiple of the number of instances, so that a limit for each instance can match it. */
const PLACES = 21;

const { name, endpoints, database, checkout, instances } = JSON.parse(process.argv[2] ?? '') as InstanceOptions;
const root = checkout ?? join(import.meta.dirname, '..');
const { postgres, service } = requireFrom(root, join(root, 'src/kit/index.ts')) as typeof Kit;

let statements = 0;
function countedPool(connectionString: string): pg.Pool {
  return new pg.Pool({ connectionString }).on('connect', (client) => {
    const query = client.query.bind(client) as (...args: unknown[]) => never;
    client.query = (statement: unknown, ...rest: unknown[]): never => {
      const text = typeof statement === 'string' ? statement : (statement as pg.QueryConfig).text;
      if (/\b(?:insert into|delete from|update \S+ set)\b/iu.test(text)) statements++;
      return query(statement, ...rest);
    };
  });
}

// The kit of 0.10.0 needs `strict` for the same guarantees.
const db = database === null ? undefined : postgres(countedPool(database));
const bench = service(name, { cluster: endpoints, db, strict: 'exact' });

async function threeSteps(run: Kit.Run, { waitMs }: Input): Promise<void> {
  await run.step('first', () => (waitMs === 0 ? 0 : sleep(waitMs, 0)));
  await run.step('second', () => 1);
  await run.step('third', () => 2);
}

bench.flow('plain', threeSteps);
if (checkout === null) {
  bench.flow('label', threeSteps, { tags: ({ seller }) => ({ seller, night: '2027-01-01' }) });
  bench.flow('ample', threeSteps, { concurrency: { total: 1000 } });
  bench.flow('local', threeSteps, { concurrency: PLACES / instances });
  bench.flow('total', threeSteps, { concurrency: { total: PLACES } });
}
await bench.start();
console.log('ready');

for await (const line of createInterface({ input: process.stdin })) {
  const batch = JSON.parse(line) as Batch | null;
  if (batch !== null) {
    const ids = Array.from({ length: batch.runs }, (_, i) => String(i).padStart(5, '0')).values();
    const call = async (): Promise<void> => {
      for (const id of ids) {
        await bench.execute({ name: batch.flow }, batch.idPrefix + id, { seller: id, waitMs: batch.waitMs });
      }
    };
    await Promise.all(Array.from({ length: batch.callers }, call));
  }
  const { user, system } = process.cpuUsage();
  console.log(JSON.stringify({ cpuUs: user + system, statements } satisfies Usage));
}
await bench.close();
process.exit(0);
