/** A simulated cluster with a bank, a caller, and the owners of one shard, one after the other. */
import type { Flows } from '../../../src/kit/flow/flows.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { Bank, FlowProcess, idOfShard, ShardGranter } from './flow-process.ts';

const SHARD = 9;

export class FlowWorld {
  /** Id of a run in the shard. */
  readonly id = idOfShard(SHARD);
  readonly cluster: SimCluster;
  readonly bank = new Bank();
  /** Starts runs and sends messages. It owns no shard. */
  readonly caller: FlowProcess;
  readonly #granter: ShardGranter;
  #isGranted = true;

  private constructor(cluster: SimCluster, granter: ShardGranter) {
    this.cluster = cluster;
    this.#granter = granter;
    this.caller = new FlowProcess(cluster, () => undefined);
  }

  static async create(seed: number): Promise<FlowWorld> {
    const cluster = await simCluster({ seed, nodes: 1 });
    const granter = new ShardGranter(cluster);
    await granter.join();
    return new FlowWorld(cluster, granter);
  }

  /** Creates a process that owns the shard, and excludes its last owner. */
  async owner(declare: (flows: Flows, process: FlowProcess) => void, maxJournalBytes?: number): Promise<FlowProcess> {
    const process = new FlowProcess(this.cluster, declare, maxJournalBytes);
    const shard = this.#isGranted ? this.#granter.get(SHARD) : await this.#granter.grantAgain(SHARD);
    this.#isGranted = false;
    await this.cluster.run(process.own(shard));
    return process;
  }
}
