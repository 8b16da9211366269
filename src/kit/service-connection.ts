/** ServiceConnection has the clients of a service: one for its cluster, or one for each cell. */
import {
  connect,
  connectCells,
  type CellEndpoints,
  type Cells,
  type Client,
  type ConnectOptions,
} from '../client/index.ts';
import { parseCells } from '../client/cells/cell-list.ts';
import { fromEnvironment } from '../client/from-environment.ts';
import { invalidArgument, KvorumError } from '../errors.ts';
import { CELL_COUNTS } from './cells/cell-place.ts';
import { clusterOf, OWN_CLUSTER, startOwnNode, unknownCluster } from './own-node.ts';
import type { ServiceOptions } from './service-options.ts';
import { textClient } from './text-client.ts';

/** Clients, and the function that ends them. */
export interface OpenClients {
  readonly clients: readonly Client[];
  close(): Promise<void>;
}

export class ServiceConnection {
  /** Number of cells; 1 for one cluster. */
  readonly count: number;
  /** `close` of the service was called. */
  isClosing = false;
  readonly #service: string;
  readonly #options: ServiceOptions;
  /** See `clusterOf`. */
  readonly #cluster: ServiceOptions['cluster'];
  /** Endpoints of each cell. Null if the option `cluster` is something else. */
  readonly #cells: CellEndpoints | null;
  #open: OpenClients | null = null;

  /** Throws ERR_CONFIG for a number of cells that a service cannot use. */
  constructor(service: string, options: ServiceOptions) {
    const { previousCluster } = options;
    const cluster = clusterOf(service, options);
    const cells = endpointsOfCells(cluster);
    this.#service = service;
    this.#options = options;
    this.#cluster = cluster;
    this.#cells = cells;
    this.count = isCells(cluster) ? cluster.all.length : (cells?.length ?? 1);
    if (!CELL_COUNTS.includes(this.count)) {
      const message =
        `the service ${service} cannot run on ${this.count} cells: it needs 1, 2, 4, 8 or 16, so that each cell has ` +
        'an equal share of its 256 shards';
      throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
    }
    if (this.count === 1 && previousCluster !== undefined) {
      const message = 'previousCluster is only for a move to cells, but the option `cluster` names one cluster';
      throw invalidArgument('previousCluster', message);
    }
  }

  get hasOwnNode(): boolean {
    return this.#cluster === OWN_CLUSTER;
  }

  /** Returns the client of a cell. Throws ERR_CLOSED before `open` and after `close`. */
  client(index: number): Client {
    if (this.#open !== null) return this.#open.clients[index]!;
    const problem = this.isClosing ? 'is closed' : 'has not started: call start()';
    throw new KvorumError('ERR_CLOSED', `the service ${JSON.stringify(this.#service)} ${problem}`);
  }

  /** Rejects with ERR_UNAVAILABLE if it has endpoints of cells, and no cell answers. */
  async open(): Promise<void> {
    this.#open = await this.#connect();
  }

  /** Connects to `previousCluster`: no client for a lost cluster, null without the option. */
  openPrevious(): OpenClients | null {
    const { previousCluster } = this.#options;
    if (previousCluster === undefined) return null;
    return previousCluster === null ? borrowed([]) : this.#connectCluster(previousCluster);
  }

  /** Closes the clients, unless the user has passed them. */
  async close(): Promise<void> {
    try {
      await this.#open?.close();
    } finally {
      this.#open = null;
    }
  }

  /** Each step and event waits for a commit, and a follower is not known to be nearer. */
  get #connectOptions(): ConnectOptions {
    const { connect: given = {} } = this.#options;
    return { ...given, preferLeader: given.preferLeader ?? true };
  }

  async #connect(): Promise<OpenClients> {
    const cluster = this.#cluster;
    if (cluster === undefined) throw unknownCluster(this.#service);
    if (isCells(cluster)) return borrowed(cluster.all);
    if (this.#cells !== null) {
      const cells = await connectCells(
        this.#cells,
        fromEnvironment(this.#connectOptions, [this.#cells].flat(2)).options,
      );
      return { clients: cells.all, close: () => cells.close() };
    }
    if (!this.hasOwnNode) return this.#connectCluster(cluster as string | readonly string[] | Client);
    const node = await startOwnNode(this.#service);
    return { clients: [node.client()], close: () => node.close() };
  }

  #connectCluster(cluster: string | readonly string[] | Client): OpenClients {
    if (isClient(cluster)) return borrowed([cluster]);
    const read = fromEnvironment(this.#connectOptions, cluster);
    const client = connect(read.endpoints, read.options);
    return { clients: [client], close: () => client.close() };
  }
}

/** Also accepts a client of the package `kvorum-client`, which has a class of its own. */
function isClient(cluster: unknown): cluster is Client {
  return typeof (cluster as Partial<Client> | null)?.withLock === 'function';
}

function borrowed(clients: readonly Client[]): OpenClients {
  return { clients: clients.map((client) => textClient(client)), close: () => Promise.resolve() };
}

/** Returns null unless the option has a list of endpoints for each cell, or a text with `;`. */
function endpointsOfCells(cluster: ServiceOptions['cluster']): Exclude<CellEndpoints, string> | null {
  if (typeof cluster !== 'string' && !Array.isArray(cluster)) return null;
  const parts: readonly unknown[] = typeof cluster === 'string' ? [cluster] : cluster;
  if (parts.some((part) => Array.isArray(part))) return cluster as Exclude<CellEndpoints, string>;
  // A program may have split the text of KVORUM_CELLS at its commas.
  const text = parts.join(',');
  return text.includes(';') ? parseCells(text, 'the option `cluster`') : null;
}

/** Tells cells from a client or endpoints. It also knows cells of another copy of this package. */
function isCells(value: unknown): value is Cells {
  const { of, all } = (value ?? {}) as Partial<Cells>;
  return typeof of === 'function' && Array.isArray(all);
}
