/**
 * A service that runs flows: `node bench/flow-load.ts '{"endpoints":…}'`. Prints a `FlowResult`.
 */
import { service } from '../src/kit/index.ts';
import { measureFlows, runSteps, type FlowPhases } from './flow-phases.ts';
import { clusterOptions, type ServiceAccess } from './service-access.ts';

export type FlowLoadOptions = FlowPhases & ServiceAccess;

/** Time for the shards to be granted and read. */
const SETTLE_MS = 5000;

const options = JSON.parse(process.argv[2] ?? '') as FlowLoadOptions;
const bench = service('bench', clusterOptions(options));
const flow = bench.flow('steps', async (run, isMeasured: boolean) => {
  await runSteps((name, work) => run.step(name, work), isMeasured);
});

await bench.start();
await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
const result = await measureFlows(options, (id, isMeasured) => bench.execute(flow, id, isMeasured));
console.log(JSON.stringify(result));
await bench.close();
process.exit(0);
