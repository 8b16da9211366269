/**
 * Real nodes for the integration tests: `kvorum start` processes on loopback, with their own
 * directory and free ports. They always end with the test: on success, on failure, and when its
 * process dies.
 */
import os from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';

import { ProcessCluster } from '../../../src/lab/processes/process-cluster.ts';
import { NodeProcess as Process, type NodeSpec } from './node-process.ts';
import { freePorts, PORTS } from './ports.ts';
import { Api } from './api.ts';
import { report } from './report.ts';

export { freePorts };

/**
 * Arguments for tests that expect one leader to the end: another process that keeps the processor
 * busy for a second must not cause an election.
 */
export const STABLE = ['--election-timeout', '3s'] as const;
/** For tests that fail if the term changes. */
export const NO_ELECTION = ['--election-timeout', '10s'] as const;

export interface ClusterOptions {
  /** Default 3. */
  readonly nodes?: number;
  /** Additional arguments of every node. */
  readonly args?: readonly string[];
  /** Returns additional arguments of the node with this index. */
  readonly argsOf?: (index: number) => readonly string[];
  /** Command prefix of a node, such as `nice`, from the node's name and the cluster's directory. */
  readonly wrap?: (name: string, directory: string) => readonly string[];
}

export class NodeProcess extends Process {
  readonly api = new Api(() => this.url);
  readonly httpPort: number;
  readonly peerPort: number;

  constructor(spec: NodeSpec & { readonly peerPort: number }) {
    super(spec);
    this.httpPort = Number(new URL(this.url).port);
    this.peerPort = spec.peerPort;
  }

  override async stop(): Promise<void> {
    await super.stop();
    this.api.close();
  }

  override async destroy(): Promise<void> {
    await super.destroy();
    this.api.close();
  }
}

export class Cluster extends ProcessCluster<NodeProcess> {
  /** Prepares a cluster without starting it. The caller destroys it. */
  static async create(options: ClusterOptions = {}): Promise<Cluster> {
    const cluster = new Cluster({
      prefix: path.join(os.tmpdir(), 'kvorum-test-'),
      ports: PORTS,
      makeNode: (spec) => new NodeProcess({ ...spec, peerPort: Number(spec.peerAddress?.split(':')[1]) }),
      viewOf: (node) => node.api.cluster(),
    });
    await cluster.form(options.nodes ?? 3, (name, index) => ({
      args: [...(options.args ?? []), ...(options.argsOf?.(index) ?? [])],
      wrap: options.wrap?.(name, cluster.directory) ?? [],
    }));
    return cluster;
  }

  /** Prepares a cluster without starting it. It is removed at the end of the test. */
  static async prepare(options: ClusterOptions = {}): Promise<Cluster> {
    const cluster = await Cluster.create(options);
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') report(cluster.logTails());
      await cluster.destroy();
    });
    return cluster;
  }

  /** Returns a running cluster with all nodes ready. */
  static async start(options: ClusterOptions = {}): Promise<Cluster> {
    const cluster = await Cluster.prepare(options);
    await cluster.startAll();
    return cluster;
  }

  /** Returns a running cluster outside of a test. The caller destroys it. */
  static async launch(options: ClusterOptions = {}): Promise<Cluster> {
    const cluster = await Cluster.create(options);
    await cluster.startAll().catch(async (error: unknown) => {
      await cluster.destroy();
      throw error;
    });
    return cluster;
  }
}
