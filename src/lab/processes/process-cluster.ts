/**
 * ProcessCluster is a cluster of real processes on this machine, with a directory, a secret and
 * addresses. The fault lab, the tests, the drills and the benchmarks all start their nodes with it.
 * Processes and directory are removed by `destroy`, or else after the death of this process.
 *
 * @example
 * const cluster = new ProcessCluster({ makeNode: (spec) => new NodeProcess(spec) });
 * await cluster.form(3, (name) => ({ args: ['--election-timeout', '3s'] }));
 * await cluster.startAll();
 * (await cluster.leader()).pause();
 */
import { randomBytes } from 'node:crypto';
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import os from 'node:os';
import path from 'node:path';

import { until } from '../until.ts';
import { removeAfterDeath } from './after-death.ts';
import { startArguments, type NodeProcess, type NodeSpec } from './node-process.ts';
import { PortPool } from './ports.ts';

const VIEW_TIMEOUT_MS = 1000;

/** Addresses of a node. All have the form HOST:PORT. */
export interface Place {
  /** Address that the other nodes dial, and the node's own one in `--initial-cluster`. */
  readonly advertised: string;
  /** `--listen`. */
  readonly listen: string;
  readonly http: string;
  /** Command prefix that starts the node in its place, such as a network namespace. */
  readonly wrap: readonly string[];
}

/** Cluster state as a node reports it. */
export interface View {
  readonly name: string;
  readonly leader: string | null;
  readonly term: number;
  readonly revision: number;
}

/** Options of one node of a new cluster. `args` and `wrap` follow those of the cluster. */
export interface NodeOptions extends Partial<Pick<NodeSpec, 'args' | 'env' | 'wrap' | 'entry' | 'dataDir'>> {
  /** Default: `--secret-file` names the secret of the cluster. */
  readonly secretFile?: string;
}

export interface ProcessClusterOptions<Node extends NodeProcess> {
  /** Creates a node. It may change the spec, and return a subclass. */
  readonly makeNode: (spec: NodeSpec) => Node;
  /** Path of the new directory, without its random end. Default: in the temporary directory. */
  readonly prefix?: string;
  /** Default: a pool of its own, which `destroy` releases. */
  readonly ports?: PortPool;
  /** Asks a node for the leader. Default: `GET /v1/cluster` without a token. */
  readonly viewOf?: (node: Node) => Promise<View | null>;
}

export class ProcessCluster<Node extends NodeProcess = NodeProcess> {
  readonly directory: string;
  readonly secret = randomBytes(24).toString('base64url');
  readonly secretFile: string;
  readonly ports: PortPool;
  readonly #nodes: Node[] = [];
  readonly #options: ProcessClusterOptions<Node>;
  readonly #dismissRemover: () => void;

  constructor(options: ProcessClusterOptions<Node>) {
    this.#options = options;
    this.ports = options.ports ?? new PortPool();
    this.directory = mkdtempSync(options.prefix ?? path.join(os.tmpdir(), 'kvorum-lab-'));
    this.#dismissRemover = removeAfterDeath(this.directory);
    this.secretFile = path.join(this.directory, 'secret');
    writeFileSync(this.secretFile, this.secret, { mode: 0o600 });
  }

  get nodes(): readonly Node[] {
    return this.#nodes;
  }

  get urls(): readonly string[] {
    return this.#nodes.map(({ url }) => url);
  }

  /**
   * Adds the first members n1, n2, …, without starting them. `where`: their number, for free ports
   * of loopback, or their places in a network.
   */
  async form(
    where: number | readonly Place[],
    optionsOf: (name: string, index: number) => NodeOptions = () => ({}),
  ): Promise<void> {
    const places = typeof where === 'number' ? await this.#loopbackPlaces(where) : where;
    const members = places.map(({ advertised }, index) => `n${index + 1}=${advertised}`).join(',');
    for (const [index, { advertised, listen, http, wrap }] of places.entries()) {
      const name = `n${index + 1}`;
      const options = optionsOf(name, index);
      const { dataDir = path.join(this.directory, name), secretFile = this.secretFile } = options;
      mkdirSync(path.dirname(dataDir), { recursive: true });
      const args = [
        ...startArguments({ name, dataDir, http, members, secretFile }),
        ...(typeof where === 'number' ? [] : ['--listen', listen]),
        ...(options.args ?? []),
      ];
      this.add({
        ...options,
        name,
        dataDir,
        http,
        peerAddress: advertised,
        args,
        wrap: [...wrap, ...(options.wrap ?? [])],
      });
    }
  }

  /** Adds a node with exactly these arguments, such as one that joins, without starting it. */
  add(spec: Omit<NodeSpec, 'logFile'> & { readonly logFile?: string }): Node {
    const node = this.#options.makeNode({ logFile: path.join(this.directory, `${spec.name}.log`), ...spec });
    this.#nodes.push(node);
    return node;
  }

  node(name: string): Node {
    const found = this.#nodes.find((node) => node.name === name);
    if (found === undefined) throw new Error(`no node named ${name}`);
    return found;
  }

  /** Starts every node that is down. Resolves when these nodes serve. */
  async startAll(): Promise<void> {
    const down = this.#nodes.filter((node) => !node.alive);
    for (const node of down) node.start();
    await Promise.all(down.map((node) => node.ready()));
  }

  async killAll(): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.kill()));
  }

  /** State reported by every node that answers. */
  async views(): Promise<View[]> {
    const { viewOf = fetchView } = this.#options;
    const awake = this.#nodes.filter((node) => node.alive && !node.paused);
    const views = await Promise.all(awake.map((node) => viewOf(node).catch(() => null)));
    return views.filter((view) => view !== null);
  }

  /** Leader that a majority of the nodes reports in the newest term, itself included; or null. */
  async currentLeader(): Promise<Node | null> {
    const views = await this.views();
    const term = Math.max(...views.map((view) => view.term));
    const agreed = views.filter((view) => view.term === term && view.leader !== null);
    const own = agreed.find((view) => view.leader === view.name);
    return own !== undefined && agreed.length > this.#nodes.length / 2 ? this.node(own.name) : null;
  }

  /** Waits for `currentLeader`. Rejects after a minute. */
  async leader(): Promise<Node> {
    return await until(() => this.currentLeader(), {
      what: 'a leader that a majority agrees on',
      explain: () => this.logTails(),
    });
  }

  async followers(): Promise<Node[]> {
    const leader = await this.leader();
    return this.#nodes.filter((node) => node !== leader && node.alive);
  }

  logTails(): string {
    return this.#nodes.map((node) => node.logTail()).join('\n');
  }

  /** Kills the nodes, and removes the directory. */
  async destroy(): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.destroy()));
    if (this.#options.ports === undefined) this.ports.release();
    await rm(this.directory, { recursive: true, force: true, maxRetries: 3 });
    this.#dismissRemover();
  }

  async #loopbackPlaces(count: number): Promise<Place[]> {
    const addresses = (await this.ports.take(2 * count)).map((port) => `127.0.0.1:${port}`);
    return addresses
      .slice(0, count)
      .map((peer, index) => ({ advertised: peer, listen: peer, http: addresses[count + index]!, wrap: [] }));
  }
}

async function fetchView({ url }: NodeProcess): Promise<View | null> {
  const response = await fetch(`${url}/v1/cluster`, { signal: AbortSignal.timeout(VIEW_TIMEOUT_MS) });
  const view = (await response.json()) as View;
  return response.ok ? view : null;
}
