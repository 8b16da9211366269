/** Processes of the service `shop` on a simulated cluster, for tests of the options of a flow. */
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';

import { exportRuns } from '../../../src/kit/flow/record/inspection.ts';
import { service } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { checkReplay, simCluster } from '../../../src/testing/index.ts';
import type { HeldRun, SimCluster, SimProcess, SimProcessOptions } from '../../../src/testing/index.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

/** Declares the flows. `delay` resolves after a time of the process. */
export type Declare = (shop: Service, delay: (ms: number) => Promise<void>) => unknown;

export async function newCluster(options: Parameters<typeof simCluster>[0] = {}): Promise<SimCluster> {
  const cluster = await simCluster({ seed: 7, nodes: 1, ...options });
  onTestFinished(() => cluster.close());
  return cluster;
}

/** Resolves when the instance has its shards. */
export async function startShop(
  cluster: SimCluster,
  declare: Declare,
  processOptions: SimProcessOptions = {},
): Promise<SimProcess<Service>> {
  const app = await cluster.startProcess(async (options) => {
    const shop = service('shop', options);
    declare(shop, (ms) => new Promise((resolve) => void options.environment!.after(ms, resolve)));
    await shop.start();
    return shop;
  }, processOptions);
  await cluster.advance('2s');
  return app;
}

/** Stops an instance in an orderly way, and starts one with other code. */
export async function deploy(cluster: SimCluster, old: SimProcess<Service>, declare: Declare) {
  await old.run((shop) => shop.close());
  return await startShop(cluster, declare);
}

/** Returns what `checkReplay` finds for the open runs. */
export async function heldBy(cluster: SimCluster, declare: Declare): Promise<readonly HeldRun[]> {
  const file = join(testDirectory(), 'runs.json');
  const write = async () => {
    for await (const part of exportRuns(cluster.client(), 'shop')) appendFileSync(file, part);
  };
  await cluster.run(write());
  return await checkReplay(async (options) => {
    const shop = service('shop', options);
    declare(shop, () => Promise.resolve());
    await shop.start();
  }, file);
}

/** Returns the keys of the service with this prefix, without `kit/s/shop/`. */
export async function keysOf(cluster: SimCluster, prefix: string): Promise<string[]> {
  const { entries } = await cluster.run(cluster.client().keys({ prefix: `kit/s/shop/${prefix}`, limit: 1000 }));
  return entries.map(({ key }) => key.slice('kit/s/shop/'.length));
}
