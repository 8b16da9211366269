/** NodeLab is a cluster of real nodes with the network between them: what a nemesis acts on. */
import { Random } from '../testing/random.ts';
import type { HostNetwork } from './network/host-network.ts';
import { NodeProcess } from './processes/node-process.ts';
import type { PortPool } from './processes/ports.ts';
import { ProcessCluster, type NodeOptions, type View } from './processes/process-cluster.ts';
import type { Chance, Lab, LabNode } from './types.ts';

export interface NodeLabOptions {
  readonly seed: number;
  /** Path of the directory, without its random end. */
  readonly prefix?: string;
  /** Default: a pool of its own. */
  readonly ports?: PortPool;
  /** Default: no output. */
  readonly log?: ((message: string) => void) | undefined;
  /** Ends the run from outside. */
  readonly signal?: AbortSignal;
}

export class NodeLab implements Lab {
  readonly cluster: ProcessCluster;
  readonly network: HostNetwork;
  readonly chance: Chance;
  readonly signal: AbortSignal;
  readonly log: (message: string) => void;
  readonly #controller = new AbortController();

  constructor(network: HostNetwork, { seed, log = () => undefined, signal, ...options }: NodeLabOptions) {
    this.network = network;
    this.chance = new Random(seed);
    this.log = log;
    this.signal = signal === undefined ? this.#controller.signal : AbortSignal.any([this.#controller.signal, signal]);
    this.cluster = new ProcessCluster({ ...options, makeNode: (spec) => new NodeProcess(spec) });
  }

  get directory(): string {
    return this.cluster.directory;
  }

  get nodes(): readonly LabNode[] {
    return this.cluster.nodes;
  }

  /** Adds a node for each place of the network, without starting it. */
  async form(optionsOf: (name: string) => NodeOptions): Promise<void> {
    const { network } = this;
    await this.cluster.form(network.places, optionsOf);
    network.attach(this.nodes);
    for (const node of this.nodes) node.listeners.add(() => (node.alive ? network.started(node) : network.ended(node)));
  }

  /** Starts every node that is down. Resolves when all serve. */
  async startAll(): Promise<void> {
    await this.cluster.startAll();
    await Promise.all(this.nodes.map((node) => node.ready()));
  }

  leader(): Promise<LabNode | null> {
    return this.cluster.currentLeader();
  }

  /** Waits for a leader. Rejects after a minute. */
  agreedLeader(): Promise<LabNode> {
    return this.cluster.leader();
  }

  /** State reported by every node that answers within a second. */
  views(): Promise<View[]> {
    return this.cluster.views();
  }

  node(name: string): LabNode {
    return this.cluster.node(name);
  }

  logTails(): string {
    return this.cluster.logTails();
  }

  /** Aborts `signal`: the run is over. */
  abort(reason: Error): void {
    this.#controller.abort(reason);
  }

  /** Kills the nodes, and removes everything that the lab has made. */
  async dispose(): Promise<void> {
    this.abort(new Error('the lab is closed'));
    try {
      await this.cluster.destroy();
    } finally {
      // If a file cannot be removed, the network must still not keep this process alive.
      await this.network.close();
    }
  }
}
