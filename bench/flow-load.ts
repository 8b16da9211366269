/**
 * A service that runs flows: `node bench/flow-load.ts '{"endpoints":…}'`. Prints a `FlowResult`.
 */
import { join } from 'node:path';
import type * as Kit from '../src/kit/index.ts';
import { measureFlows, runSteps, type FlowPhases } from './flow-phases.ts';
import { requireFrom } from './peer-packages.ts';
import { clusterOptions, type ServiceAccess } from './service-access.ts';

export interface FlowLoadOptions extends FlowPhases, ServiceAccess {
  /** URL of PostgreSQL. Null for a service without a database. */
  readonly database: string | null;
  /** Checkout whose kit runs the flows. Null for this one. */
  readonly checkout: string | null;
}

/** Time for the shards to be granted and read. */
const SETTLE_MS = 5000;

const options = JSON.parse(process.argv[2] ?? '') as FlowLoadOptions;
const root = options.checkout ?? join(import.meta.dirname, '..');
const { postgres, service } = requireFrom(root, join(root, 'src/kit/index.ts')) as typeof Kit;

async function open(connectionString: string): Promise<Kit.Database> {
  const { default: pg } = await import('pg');
  return postgres(new pg.Pool({ connectionString }));
}

const db = options.database === null ? undefined : await open(options.database);
// The rows of an earlier cluster would look like a restore.
const name = db === undefined ? 'bench' : `bench-${Date.now()}`;
// The kit of 0.10.0 needs this option for the same guarantees.
const mode = options.checkout === null ? {} : ({ strict: 'exact' } as const);
const bench = service(name, { ...clusterOptions(options), db, ...mode });
const flow = bench.flow('steps', async (run, isMeasured: boolean) => {
  await runSteps((step, work) => run.step(step, work), isMeasured);
});

await bench.start();
await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
const result = await measureFlows(options, (id, isMeasured) => bench.execute(flow, id, isMeasured));
console.log(JSON.stringify(result));
await bench.close();
process.exit(0);
