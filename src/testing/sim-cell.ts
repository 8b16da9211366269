/** SimCell is one cell of a simulated cluster: the nodes of one Raft group. */
import type { ClientEnvironment } from '../base/environment.ts';
import { createClient, type Client } from '../client/client.ts';
import { text } from '../client/codec.ts';
import type { ConnectOptions } from '../client/options.ts';
import type { Random } from './random.ts';
import type { SimNode } from './sim-node.ts';
import { SimTransport } from './sim-transport.ts';
import type { VirtualTime } from './virtual-time.ts';

/** Options of `client()`. */
export type SimClientOptions = Omit<
  ConnectOptions,
  'token' | 'ca' | 'fetch' | 'secret' | 'name' | 'environment' | 'discover'
>;

/** Part of a `SimCluster` that its cells use. */
interface CellSurroundings {
  readonly time: VirtualTime;
  readonly random: Random;
  readonly nodes: readonly SimNode[];
  until(condition: () => boolean, what: string): Promise<void>;
}

/** The nodes of one cell in a simulated cluster, from `cluster.cell`. */
export class SimCell {
  readonly index: number;
  readonly #cluster: CellSurroundings;

  /** @internal Use `cluster.cell`. */
  constructor(cluster: CellSurroundings, index: number) {
    this.index = index;
    this.#cluster = cluster;
  }

  get nodes(): readonly SimNode[] {
    return this.#cluster.nodes.filter(({ cell }) => cell === this.index);
  }

  /**
   * The node that considers itself the leader; if there are several, the one with the highest term.
   */
  get leader(): SimNode | null {
    let best: SimNode | null = null;
    let highest = -1;
    for (const node of this.nodes) {
      if (node.state !== 'running') continue;
      const { leader, term } = node.node.cluster();
      if (leader === node.name && term > highest) {
        best = node;
        highest = term;
      }
    }
    return best;
  }

  /** Creates a client of this cell alone: see `SimCluster.client`. */
  client(options: SimClientOptions = {}): Client {
    const { time } = this.#cluster;
    const random = this.#cluster.random.fork();
    const environment: ClientEnvironment = {
      now: () => time.now,
      random: () => random.float(),
      after: (delayMs, task) => time.schedule(delayMs, task),
    };
    const transports = this.nodes.map((node) => new SimTransport(node));
    return createClient(transports, text, { ...options, environment });
  }

  /** Kills all nodes of the cell. They keep their disks. */
  crash(): void {
    for (const node of this.nodes) node.crash();
  }

  /** Starts all nodes of the cell that are down, and advances time until each is ready. */
  start(): Promise<void> {
    return startNodes(this.#cluster, this.nodes);
  }
}

export async function startNodes(cluster: CellSurroundings, nodes: readonly SimNode[]): Promise<void> {
  const started = nodes.filter((node) => !node.alive);
  for (const node of started) void node.start();
  await cluster.until(
    () =>
      started.every((node) => {
        if (node.failure !== null) throw node.failure;
        return node.state === 'running' && node.node.readiness().ready;
      }),
    'all nodes are ready',
  );
}
