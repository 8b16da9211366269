/**
 * Real nodes for the integration tests: `kvorum start` processes on loopback, with their own
 * directory and free ports. They always end with the test: on success, on failure, and when its
 * process dies. Each node has a pipe to the test as standard input, and stops when that ends.
 */
import { randomBytes } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import os from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';

import { removeAfterDeath } from '../support/processes/leftovers.ts';
import { NodeProcess as Process, startArguments, type NodeSpec } from '../support/processes/node-process.ts';
import { freePorts } from '../support/processes/ports.ts';
import { Api } from './api.ts';
import { report } from './report.ts';
import { until } from './until.ts';

export { freePorts };

/**
 * Arguments for tests that expect one leader to the end: another process that keeps the processor
 * busy for a second must not cause an election.
 */
export const STABLE = ['--election-timeout', '3s'] as const;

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

export class Cluster {
  readonly directory: string;
  readonly nodes: readonly NodeProcess[];
  readonly secretFile: string;

  private constructor(directory: string, secretFile: string, nodes: readonly NodeProcess[]) {
    this.directory = directory;
    this.secretFile = secretFile;
    this.nodes = nodes;
  }

  /** Prepares a cluster without starting it. The caller destroys it. */
  static async create(options: ClusterOptions = {}): Promise<Cluster> {
    const count = options.nodes ?? 3;
    const directory = await mkdtemp(path.join(os.tmpdir(), 'kvorum-test-'));
    const secretFile = path.join(directory, 'secret');
    await writeFile(secretFile, randomBytes(24).toString('base64url'), { mode: 0o600 });
    const names = Array.from({ length: count }, (_, index) => `n${index + 1}`);
    const ports = await freePorts(2 * count);
    const members = names.map((name, index) => `${name}=127.0.0.1:${ports[index] ?? 0}`).join(',');
    const nodes = names.map((name, index) => {
      const dataDir = path.join(directory, name);
      const http = `127.0.0.1:${ports[count + index] ?? 0}`;
      const more = [...(options.args ?? []), ...(options.argsOf?.(index) ?? [])];
      return new NodeProcess({
        name,
        dataDir,
        http,
        logFile: path.join(directory, `${name}.log`),
        peerPort: ports[index] ?? 0,
        args: [...startArguments({ name, dataDir, http, members, secretFile }), ...more],
        wrap: options.wrap?.(name, directory) ?? [],
      });
    });
    return new Cluster(directory, secretFile, nodes);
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
    removeAfterDeath(cluster.directory);
    await cluster.startAll().catch(async (error: unknown) => {
      await cluster.destroy();
      throw error;
    });
    return cluster;
  }

  get urls(): readonly string[] {
    return this.nodes.map(({ url }) => url);
  }

  node(name: string): NodeProcess {
    const found = this.nodes.find((node) => node.name === name);
    if (found === undefined) throw new Error(`no node named ${name}`);
    return found;
  }

  async startAll(): Promise<void> {
    const asleep = this.nodes.filter((node) => !node.alive);
    for (const node of asleep) node.start();
    await Promise.all(asleep.map(async (node) => await node.ready()));
  }

  async killAll(): Promise<void> {
    const living = this.nodes.filter((node) => node.alive);
    await Promise.all(living.map(async (node) => await node.kill('SIGKILL')));
  }

  /** Leader that a majority of the nodes reports, and that reports it itself. */
  async leader(): Promise<NodeProcess> {
    return await until(
      async () => {
        const living = this.nodes.filter((node) => node.alive);
        const views = await Promise.allSettled(living.map(async (node) => await node.api.cluster()));
        const seen = views.filter((view) => view.status === 'fulfilled').map(({ value }) => value);
        const term = Math.max(...seen.map((view) => view.term));
        const agreed = seen.filter((view) => view.term === term && view.leader !== null);
        const own = agreed.find((view) => view.leader === view.name);
        return own !== undefined && agreed.length > this.nodes.length / 2 ? this.node(own.name) : null;
      },
      { what: 'a leader that a majority agrees on', explain: () => this.logTails() },
    );
  }

  async followers(): Promise<NodeProcess[]> {
    const leader = await this.leader();
    return this.nodes.filter((node) => node !== leader && node.alive);
  }

  logTails(): string {
    return this.nodes.map((node) => node.logTail()).join('\n');
  }

  async destroy(): Promise<void> {
    await Promise.all(this.nodes.map(async (node) => await node.destroy()));
    await rm(this.directory, { recursive: true, force: true });
  }
}
