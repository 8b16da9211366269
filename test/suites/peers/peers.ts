/**
 * `npm run test:peers`: drills of the option `voters`, with real processes of the built package
 * behind one DNS name. Needs Linux with user namespaces. After a failure, the logs stay.
 *
 *     npm run test:peers -- [life] [losses] [rates] [zero] [upgrade] [redeploy] [--megabytes 200]
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { Customers } from '../../../examples/peers/customers.ts';
import { Deployment } from '../../../examples/peers/deployment.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';
import { builtProgram } from '../load/built-program.ts';
import { life, losses, rates, type Stage } from './fleet-drills.ts';
import { namedNetwork } from './named-network.ts';
import { redeploy, upgrade } from './upgrade-drill.ts';
import { zero } from './zero-drill.ts';

const DRILLS = new Map<string, (stage: Stage) => Promise<void>>(
  Object.entries({ life, losses, rates, zero, upgrade, redeploy }),
);

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { megabytes: { type: 'string', default: '200' } },
});
if (!/^\d+$/.test(values.megabytes) || !positionals.every((name) => DRILLS.has(name))) {
  console.error(`usage: npm run test:peers -- [${[...DRILLS.keys()].join('] [')}] [--megabytes 200]`);
  process.exit(2);
}

const program = path.join(builtProgram(), '../../examples/peers/instance.js');
const root = mkdtempSync(path.join(os.tmpdir(), 'kvorum-peers-'));
const network = namedNetwork(root);
for (const [name, drill] of DRILLS) {
  if (positionals.length > 0 && !positionals.includes(name)) continue;
  console.log(name);
  const directory = path.join(root, name);
  mkdirSync(directory);
  const deployment = new Deployment({
    directory,
    network,
    program,
    // Linux gives each session its own share of the processor, as a platform does for each pod.
    spawn: (command, options) => spawnBound(command, { ...options, detached: true }),
  });
  const customers = new Customers(deployment);
  try {
    await drill({ deployment, customers, directory, megabytes: Number(values.megabytes) });
  } catch (error) {
    console.log(`FAILED, with logs in ${directory}:`, error);
    process.exitCode = 1;
  }
  await Promise.all([customers.stop(), deployment.end(deployment.pods, 'SIGKILL')]);
}
if (process.exitCode === undefined) {
  rmSync(root, { recursive: true });
  console.log('PASSED');
}
// A failed drill may have left a wait behind.
process.exit();
