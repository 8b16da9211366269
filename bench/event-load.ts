/**
 * A service that publishes events from transactions, and processes them in transactions: `node
 * bench/event-load.ts '{"endpoints":…}'`. Prints an `EventResult`.
 */
import * as z from 'zod';
import { postgres, service, sqlite, topic } from '../src/kit/index.ts';
import type { Database } from '../src/kit/index.ts';
import { measureEvents, onEvent, type EventPhases } from './event-phases.ts';
import { clusterOptions, type ServiceAccess } from './service-access.ts';

/** `row`: inserts a row. `shared-row`: the same, with the option `sharesTransaction`. */
export type BenchHandler = 'empty' | 'row' | 'shared-row';

export interface EventLoadOptions extends EventPhases, ServiceAccess {
  /** URL of PostgreSQL, or path of a SQLite file. */
  readonly database: string;
  readonly handler: BenchHandler;
}

/** Time for the shards to be granted and read. */
const SETTLE_MS = 5000;

const placed = z.object({ order: z.string(), total: z.int(), buyer: z.string(), sentAt: z.number() });
const events = topic('bench', { placed }, { key: 'order' });
const options = JSON.parse(process.argv[2] ?? '') as EventLoadOptions;

async function open(): Promise<Database> {
  if (!options.database.startsWith('postgres')) {
    const { DatabaseSync } = await import('node:sqlite');
    return sqlite(new DatabaseSync(options.database));
  }
  const { default: pg } = await import('pg');
  return postgres(new pg.Pool({ connectionString: options.database, max: 20 }));
}

const db = await open();
const orders = service('bench', { ...clusterOptions(options), db });
if (options.handler === 'empty') orders.on(events.placed, ({ data }) => onEvent(data));
else {
  await db.query('create table if not exists bench_orders (id text primary key, total int, buyer text)');
  orders.on(
    events.placed,
    async ({ data }, tx) => {
      await tx.query('insert into bench_orders values ($1, $2, $3)', [data.order, data.total, data.buyer]);
      onEvent(data);
    },
    { sharesTransaction: options.handler === 'shared-row' },
  );
}
await orders.start();
await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
const result = await measureEvents(options, (event) => orders.publish(events.placed, event));
console.log(JSON.stringify(result));
await orders.close();
process.exit(0);
