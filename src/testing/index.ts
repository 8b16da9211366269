/**
 * `kvorum/testing`: a simulated cluster for your own tests, without a real clock, socket or file.
 * Your own services run on it in simulated processes, which can crash at each point. A checker
 * judges the calls and results of clients.
 *
 * @example
 * import { simCluster } from 'kvorum/testing';
 *
 * const cluster = await simCluster({ seed: 42 });
 * await cluster.run(cluster.node('n1').call((node) => node.put('orders/42', 'paid')));
 * cluster.leader?.crash(); // the two other nodes continue
 * await cluster.until(() => cluster.leader !== null, 'a new leader');
 * cluster.close();
 */
import '../base/node-version.ts';

export { drawHistory } from '../checker/draw.ts';
export * from '../checker/index.ts';
export { checkReplay, type HeldRun } from './check-replay.ts';
export { CrashPointError, crashEverywhere, type CrashEverywhereOptions } from './crash-everywhere.ts';
export type { HttpHandler } from './processes/http-network.ts';
export type {
  SimCallOptions,
  SimProcess,
  SimProcessMain,
  SimProcessNetwork,
  SimProcessOptions,
  SimProcessState,
} from './processes/sim-process.ts';
export { Random } from './random.ts';
export type { SimCell } from './sim-cell.ts';
export { SimCluster, simCluster, type SimClientOptions, type SimClusterOptions } from './sim-cluster.ts';
export type { SimNode, SimNodeState } from './sim-node.ts';
export { VirtualTime } from './virtual-time.ts';
