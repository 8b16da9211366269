/** Connection of a service process to one node of the cluster. */
import type { Attempt, ClusterInfo, Stream } from '../../../src/client/transport/api.ts';
import { NodeTransport } from '../../../src/client/transport/node-transport.ts';
import type { ShardUpdate } from '../../../src/client/shards/messages.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import type { SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import type { ServiceProcess } from './service-process.ts';

export class ProcessTransport extends NodeTransport<KvorumNode> {
  readonly endpoint: string;
  readonly servedBy = null;
  protected readonly node = null;
  readonly #process: ServiceProcess;
  readonly #cluster: SimCluster;
  readonly #place: number;

  /** `place`: index in the list of nodes. A node that replaces another takes over its index. */
  constructor(process: ServiceProcess, cluster: SimCluster, place: number) {
    super();
    this.endpoint = `place ${place + 1}`;
    this.#process = process;
    this.#cluster = cluster;
    this.#place = place;
  }

  get #simNode(): SimNode {
    const { nodes } = this.#cluster;
    return nodes[this.#place % nodes.length] as SimNode;
  }

  protected override on<T>(_attempt: Attempt, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return this.#process.requestNode(() => this.#simNode.call(action));
  }

  /** Every call goes through `on`. */
  protected reach(): Promise<KvorumNode> {
    return Promise.resolve(this.#simNode.node);
  }

  protected groupOf(node: KvorumNode): number {
    return node.head().group;
  }

  cluster(attempt: Attempt): Promise<ClusterInfo> {
    return this.on(attempt, (node) => Promise.resolve(node.cluster()));
  }

  override async shardsWatch(
    request: { readonly space: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ShardUpdate>> {
    const process = this.#process;
    const simNode = this.#simNode;
    const { starts } = simNode;
    const stream = await super.shardsWatch(request, attempt);
    process.mapSource = simNode.name;
    const forget = process.keepSocket(() => stream.close());
    const read = (): Promise<ShardUpdate | null> => {
      if (simNode.starts === starts && simNode.alive) return simNode.call(() => stream.next());
      return Promise.reject(new KvorumError('ERR_UNAVAILABLE', `the connection to ${simNode.name} broke`));
    };
    return {
      next: () => process.requestNode(read),
      close: () => {
        forget();
        stream.close();
      },
    };
  }

  async close(): Promise<void> {}
}
