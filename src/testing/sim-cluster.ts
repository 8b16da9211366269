/**
 * SimCluster is a whole cluster in one process, without a real clock, socket or file. It runs the
 * nodes that ship on virtual time, disks and network. One seed determines everything, so every run
 * can be repeated.
 */
import type { DatabaseSync } from 'node:sqlite';
import { inspect } from 'node:util';

import { durationMs, type Duration } from '../base/duration-option.ts';
import { Cells } from '../client/cells/cells.ts';
import { initCells } from '../client/cells/init-cells.ts';
import type { Client } from '../client/client.ts';
import { invalid, messageOf } from '../errors.ts';
import type { NodePlatform } from '../node/joined-node.ts';
import type { GossipTiming, Limits, NodeOptions, PartialOptions, StoreOptions, Timing } from '../api/kvorum-node.ts';
import { MemoryNetwork, type MemoryNetworkOptions } from '../transport/memory-transport.ts';
import type { HttpHandler } from './processes/http-network.ts';
import { ProcessGroup, type PlannedCrash } from './processes/process-group.ts';
import { SIM_CELLS_ID } from './processes/process-runtime.ts';
import { SimProcess, type SimProcessMain, type SimProcessOptions } from './processes/sim-process.ts';
import { Random } from './random.ts';
import { SimCell, startNodes, type SimClientOptions } from './sim-cell.ts';
import { SimNode } from './sim-node.ts';
import { AFTER_JUMP_MS, readCells, skipTime } from './time-skip.ts';
import { TimeLimitError, VirtualTime } from './virtual-time.ts';

/** Options of `simCluster`. */
export interface SimClusterOptions {
  /** Seed of all randomness: timeouts, delays, keys. Default 1. */
  readonly seed?: number | undefined;
  /** Number of nodes, which are named n1, n2, … Default 3. */
  readonly nodes?: number | undefined;
  /**
   * Number of cells, each with `nodes` nodes. The nodes of cell 1 are named c1n1, c1n2, … The
   * services of `startProcess` run on all cells; `client` and `leader` belong to cell 0. Default 1.
   */
  readonly cells?: number | undefined;
  /** The option `voters` of all nodes, also of those that are added. Default: none. */
  readonly voters?: number | undefined;
  /** The option `ephemeral` of all nodes. It needs `voters`. Default false. */
  readonly ephemeral?: boolean | undefined;
  readonly timing?: PartialOptions<Timing> | undefined;
  readonly limits?: PartialOptions<Limits> | undefined;
  /** Settings of gossip between the nodes. */
  readonly gossip?: PartialOptions<GossipTiming> | undefined;
  /** Settings for stored data and its limits. */
  readonly store?: PartialOptions<StoreOptions> | undefined;
  /**
   * Delay and loss of frames. Default: 0.5 to 1.5 ms one way, no loss. From a round trip of 1 ms
   * on, a follower of three voters can apply a write before the leader, as in a real cluster.
   */
  readonly network?: PartialOptions<Pick<MemoryNetworkOptions, 'delayMs' | 'lose'>> | undefined;
  /** Returns the duration of a disk write of a node in milliseconds. Default 0.3. */
  readonly writeMs?: ((name: string) => number) | undefined;
  /** Returns the speed of a node's clock. Default 1. */
  readonly clockRate?: ((name: string) => number) | undefined;
  /** Observes a node's platform, or replaces a part of it. */
  readonly platform?: ((node: SimNode, platform: NodePlatform) => NodePlatform) | undefined;
  /** Called when the process of a node has ended for any reason. */
  readonly ended?: ((node: SimNode) => void) | undefined;
}

export type { SimClientOptions };

/** Options of a node that joins: its role, the member that it replaces, and others. */
export type SimJoinOptions = Pick<
  NodeOptions,
  'role' | 'voters' | 'ephemeral' | 'replaces' | 'joinToken' | 'metadata'
> & {
  readonly cell?: number | undefined;
};

const SECRET = 'a secret that all simulated nodes share';

/**
 * Virtual milliseconds within which a cluster must start, and within which a promise passed to
 * `run` must settle.
 */
const LIMIT_MS = 60_000;
/** Time that `jumpClocks` simulates before the jump, so that work in progress can end. */
const BEFORE_JUMP_MS = 4500;
const DAY_MS = 86_400_000;
/** Open runs that the error of a wait describes. */
const SHOWN_RUNS = 10;

/** Nodes on virtual time, disks and network. `simCluster` creates and starts such a cluster. */
export class SimCluster {
  readonly time = new VirtualTime();
  readonly network: MemoryNetwork;
  /** The nodes of all cells. */
  readonly nodes: SimNode[];
  readonly cells: readonly SimCell[];
  readonly random: Random;
  readonly #options: SimClusterOptions;
  #processes: ProcessGroup | null = null;

  /** Creates a cluster whose nodes are all down. */
  constructor(options: SimClusterOptions = {}) {
    const { seed = 1, nodes = 3, cells = 1, network } = options;
    if (!Number.isInteger(cells) || cells < 1) throw new Error(`cells must be a whole number from 1 on, not ${cells}`);
    this.#options = options;
    this.random = new Random(seed);
    const delays = this.random.fork();
    const redials = this.random.fork();
    this.network = new MemoryNetwork({
      schedule: (delayMs, task) => this.time.schedule(delayMs, task),
      random: () => redials.float(),
      delayMs: network?.delayMs ?? (() => 0.5 + delays.float()),
      ...(network?.lose === undefined ? {} : { lose: network.lose }),
    });
    this.cells = Array.from({ length: cells }, (_, index) => new SimCell(this, index));
    this.nodes = this.cells.flatMap(({ index }) => {
      const names = Array.from({ length: nodes }, (_, i) => `${index === 0 ? '' : `c${index}`}n${i + 1}`);
      const initialCluster = Object.fromEntries(names.map((name) => [name, `${name}:1`]));
      return names.map((name) => this.#make(name, index, { initialCluster }));
    });
  }

  #make(name: string, cell: number, given: Partial<NodeOptions>): SimNode {
    const { timing, gossip, limits, store, voters, ephemeral, writeMs, clockRate, platform, ended } = this.#options;
    const rate = clockRate?.(name);
    return new SimNode({
      name,
      cell,
      time: this.time,
      network: this.network,
      random: this.random.fork(),
      options: {
        name,
        listen: `${name}:1`,
        secret: SECRET,
        ...(timing === undefined ? {} : { timing }),
        ...(gossip === undefined ? {} : { gossip }),
        ...(limits === undefined ? {} : { limits }),
        ...(store === undefined ? {} : { store }),
        ...(voters === undefined || given.role === 'agent' ? {} : { voters }),
        ...(ephemeral === undefined || given.role === 'agent' ? {} : { ephemeral }),
        ...given,
      },
      writeMs: () => writeMs?.(name) ?? 0.3,
      ...(rate === undefined ? {} : { clockRate: rate }),
      ...(platform === undefined ? {} : { platform }),
      ...(ended === undefined ? {} : { ended }),
    });
  }

  /**
   * Adds a node, which is down. Once started, it joins the cluster through any of the existing
   * nodes. `replaces`: name of the member that it replaces. A name that exists already belongs to a
   * new node with an empty disk then; the old node must be down. It joins `cell`, by default 0.
   */
  add(name: string, { cell = 0, ...options }: SimJoinOptions = {}): SimNode {
    const before = this.nodes.findIndex((node) => node.name === name);
    if (before >= 0 && this.nodes[before]!.alive) throw new Error(`${name} is running`);
    const join = this.cell(cell)
      .nodes.filter((node) => node.name !== name)
      .map(({ address }) => address);
    const node = this.#make(name, cell, { join, ...options });
    if (options.joinToken !== undefined) {
      // The node has the join token instead of the secret.
      const { secret: _, ...rest } = node.options;
      node.options = rest;
    }
    node.jumpClock(this.#processes?.skippedMs ?? 0);
    if (before >= 0) this.nodes[before] = node;
    else this.nodes.push(node);
    return node;
  }

  /** Virtual milliseconds since the cluster was created. */
  get now(): number {
    return this.time.now;
  }

  /** Returns the cell with this index. Throws if there is none. */
  cell(index: number): SimCell {
    const found = this.cells[index];
    if (found === undefined) throw new Error(`no cell ${index}: the option cells is ${this.cells.length}`);
    return found;
  }

  /** Returns the node with this name, such as `n1`. Throws if there is none. */
  node(name: string): SimNode {
    const found = this.nodes.find((node) => node.name === name);
    if (found === undefined) throw new Error(`no node named ${name}`);
    return found;
  }

  /**
   * The node that considers itself the leader; if there are several, the one with the highest term.
   */
  get leader(): SimNode | null {
    return this.cell(0).leader;
  }

  /** Starts all nodes that are down, and advances time until each is ready. */
  async start(): Promise<void> {
    await startNodes(this, this.nodes);
  }

  /**
   * Creates a client of the cluster, as services use it (`kvorum/client`), on virtual time. It
   * fails over between the nodes, retries calls that are safe to retry, renews its leases and
   * fences its locks. Pass its promises to `run`, including that of `close()`.
   *
   * @example
   * const client = cluster.client();
   * const lock = await cluster.run(client.lock('orders/42', { wait: '5s' }));
   */
  client(options: SimClientOptions = {}): Client {
    return this.cell(0).client(options);
  }

  /** Creates a client of each cell, as `connectCells` does. */
  connectCells(options: SimClientOptions = {}): Cells {
    return new Cells(
      SIM_CELLS_ID,
      this.cells.map((cell) => cell.client(options)),
    );
  }

  /**
   * Starts a process of your own services (`kvorum/kit`), and advances time until it runs. `main`
   * creates the services with the options that it gets, and starts them. It runs again when the
   * process starts again after a crash.
   *
   * @example
   * const app = await cluster.startProcess(async (options) => {
   *   const orders = service('orders', options);
   *   const checkout = orders.flow('checkout', …);
   *   await orders.start();
   *   return { orders, checkout };
   * });
   * await app.run(({ orders, checkout }) => orders.execute(checkout, '42', { total: 900 }));
   */
  async startProcess<App>(main: SimProcessMain<App>, options: SimProcessOptions = {}): Promise<SimProcess<App>> {
    const sqlite = options.db === undefined ? null : (await import('../kit/database/sqlite.ts')).sqlite;
    const process = new SimProcess(this.#group, main, options, sqlite);
    // An error is in `failure`.
    process.start().catch(() => undefined);
    await this.until(() => process.state === 'running' || process.state === 'failed', `${process.name} runs`);
    if (process.failure !== null) throw process.failure;
    return process;
  }

  /**
   * Serves HTTP for the processes of `startProcess`, at HOST or HOST:PORT. Such a server never
   * crashes. Requests to hosts without a server fail: none leaves the simulation.
   *
   * @example
   * cluster.serve('bank.example', async (request) => {
   *   charges.push(await request.json());
   *   return Response.json({ ok: true });
   * });
   */
  serve(host: string, handler: HttpHandler): void {
    this.#group.http.serve(host, handler, null);
  }

  /**
   * Creates a SQLite file for `startProcess`, and returns a connection to it for the test. `close`
   * deletes it.
   */
  database(): DatabaseSync {
    return this.#group.openDatabase();
  }

  /** @internal Use `crashEverywhere`. */
  planCrash(plan: PlannedCrash): void {
    this.#group.plan = plan;
  }

  get #group(): ProcessGroup {
    const { time, nodes, random } = this;
    return (this.#processes ??= new ProcessGroup({ time, nodes, random }, (promise) => this.run(promise)));
  }

  /**
   * Simulates every event of a duration, such as `250` milliseconds or `'10s'`. In a test with
   * services, it refuses a day or more, which would take minutes: use `skip`.
   */
  async advance(duration: Duration): Promise<void> {
    const ms = typeof duration === 'number' ? duration : durationMs('duration', duration);
    if (ms >= DAY_MS && this.#hasServices) {
      throw invalid(`advance would simulate every heartbeat of ${ms} ms: use cluster.skip(${inspect(duration)})`);
    }
    await this.time.pass(ms);
  }

  /**
   * Passes a long time quickly. Each sleep, timeout, retry and scheduled time of the services in
   * `startProcess` occurs at its own time, even if it is set on the way. The clocks jump over the
   * idle time between them, in which no lease ends and `now` stands still.
   *
   * @example
   * await cluster.skip('10d');
   */
  async skip(duration: Duration): Promise<void> {
    if (!this.#hasServices) return await this.jumpClocks(duration);
    for (const process of this.#group.processes) process.keepRejections();
    await skipTime(this, this.#group, durationMs('duration', duration));
  }

  /**
   * Sets the clocks of all nodes and processes forward in one jump, as if the services had been
   * down, but ends no lease. Timers that are due then end late, and all at once. Of several missed
   * times of a schedule, only the latest counts.
   */
  async jumpClocks(duration: Duration): Promise<void> {
    const ms = durationMs('duration', duration) - BEFORE_JUMP_MS - AFTER_JUMP_MS;
    if (ms <= 0) return await this.advance(duration);
    await this.advance(BEFORE_JUMP_MS);
    // Timers end after this call, when the caller can await the promises that they reject.
    this.#group.jump(ms, AFTER_JUMP_MS + 1);
    await this.advance(AFTER_JUMP_MS);
  }

  /**
   * Advances time until the promise settles, at most by `limitMs`, and returns its result. At the
   * limit, the error lists the open runs and what they wait for.
   */
  run<T>(promise: Promise<T>, limitMs = LIMIT_MS): Promise<T> {
    return this.time.settle(promise, limitMs).catch(async (error: unknown) => {
      throw await this.#withOpenRuns(error);
    });
  }

  get #hasServices(): boolean {
    return (this.#processes?.processes.length ?? 0) > 0;
  }

  async #withOpenRuns(error: unknown): Promise<unknown> {
    if (!(error instanceof TimeLimitError) || !this.#hasServices) return error;
    const runs = await readCells(this, (cell) => cell.open(this.#group.wallNow, SHOWN_RUNS));
    if (runs === null || runs.length === 0) return error;
    const lines = runs.filter((line) => line !== null).slice(0, SHOWN_RUNS);
    if (runs.length > lines.length) lines.push(`and ${runs.length - lines.length} more`);
    const advice = "To pass more time, call `await cluster.skip('10d')` before this wait.";
    return new Error(`${error.message}. Open runs:\n  ${lines.join('\n  ')}\n${advice}`);
  }

  /**
   * Advances time until the condition is true. Throws with `what` in the message if that takes
   * longer than `limitMs`.
   *
   * A synchronous condition is called after each event. An asynchronous condition is awaited while
   * time advances, and is called again 10 ms after it has resolved with false.
   *
   * @example
   * await cluster.until(async () => (await client.get('orders/42')) !== null, 'a stored order');
   */
  async until(condition: () => boolean | PromiseLike<boolean>, what: string, limitMs = LIMIT_MS): Promise<void> {
    try {
      await this.time.run(condition, limitMs);
    } catch (cause) {
      throw new Error(`${what}: ${messageOf(await this.#withOpenRuns(cause))}`, { cause });
    }
  }

  /**
   * Blocks all traffic between nodes on different sides. Nodes that are on no side keep all their
   * connections.
   */
  partition(...sides: readonly (readonly string[])[]): void {
    for (const one of sides) {
      for (const other of sides) {
        if (one === other) continue;
        for (const a of one) for (const b of other) this.network.cut(this.node(a).address, this.node(b).address);
      }
    }
  }

  /**
   * Ends all nodes and processes, and deletes their data. Open calls to nodes reject with
   * ERR_CLOSED.
   */
  close(): void {
    this.#processes?.close();
    for (const node of this.nodes) node.crash();
  }

  /** Restores all connections. */
  heal(): void {
    this.network.healAll();
  }
}

/**
 * Starts a cluster and resolves when every node is ready. Rejects with the error of a node that
 * could not start.
 */
export async function simCluster(options: SimClusterOptions = {}): Promise<SimCluster> {
  const cluster = new SimCluster(options);
  await cluster.start();
  if (cluster.cells.length > 1) {
    const clients = cluster.cells.map((cell) => cell.client());
    const cells = await cluster.run(initCells(clients, { random: () => cluster.random.float() }));
    await cluster.run(cells.close());
  }
  return cluster;
}
