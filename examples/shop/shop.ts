/**
 * The whole shop: three Kvorum nodes for each cell, two instances of each service, and the bank.
 */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { formatCells } from '../../src/client/cells/cell-tools.ts';
import type { PatroniCluster } from '../../test/etcd/patroni/patroni-cluster.ts';
import { Authority } from '../../test/support/authority.ts';
import { Bank } from './bank.ts';
import { checkShop } from './check.ts';
import type { CheckResult } from './check.ts';
import type { Order } from './contracts.ts';
import { ShopDatabases } from './databases.ts';
import { isRunning, runKvorum, until } from './operations.ts';
import { ShopProcess } from './processes.ts';
import { Proxy } from './proxy.ts';

export const SERVICES = ['orders', 'payments', 'inventory'] as const;
const INSTANCES = 2;
const NODES = 3;
/** Longest wait of a customer. */
const PATIENCE_MS = 120_000;
/** Longer than the longest pause before an event is tried again, which is 300 s. */
const SETTLE_MS = 330_000;

export interface ShopOptions {
  /** Numbers in [0, 1). */
  readonly random: () => number;
  /** Number of cells. Null: one cluster that is no cell. */
  readonly cells: number | null;
  /** Item → pieces in stock. */
  readonly stock: Readonly<Record<string, number>>;
  /** URL of a PostgreSQL server. Null: SQLite. */
  readonly postgres: string | null;
  /** Servers behind that URL, which need the nodes of the shop. The shop starts and stops them. */
  readonly patroni: PatroniCluster | null;
  /**
   * Lets all connections to the nodes pass through proxies, so that processes can be cut off. The
   * proxies take CPU time for each order.
   */
  readonly canCutOff: boolean;
  /** Instances have a tenth of a core each, and reach the nodes over HTTPS. */
  readonly hasSmallPods?: boolean | undefined;
  /** Time without progress after which customers and the final check give up. Null: default. */
  readonly patienceMs: number | null;
}

/** Nodes of one cluster, or of several cells. */
export interface NodeSet {
  /** Begins the names of the nodes. */
  readonly prefix: string;
  readonly nodes: ShopProcess[];
  /** HTTP addresses of each cell, and the addresses that instances use: of peers, or of HTTPS. */
  readonly urls: string[][];
  readonly peers: (readonly string[])[];
}

export class Shop {
  readonly folder = mkdtempSync(join(tmpdir(), 'kvorum-shop-'));
  readonly bank: Bank;
  readonly databases: ShopDatabases;
  readonly patroni: PatroniCluster | null;
  readonly nodes: ShopProcess[] = [];
  readonly instances: ShopProcess[] = [];
  /** HTTP addresses of the order service. */
  readonly orderUrls: string[] = [];
  /** HTTP addresses of the nodes of each cell, or of the only cluster. */
  readonly cellUrls: string[][] = [];
  readonly secret = randomBytes(32).toString('hex');
  /** Orders that a customer got an answer for. */
  readonly accepted = new Set<string>();
  /** Order whose customer has given up → last answer. */
  readonly #unanswered = new Map<string, string>();
  readonly #options: ShopOptions;
  readonly #proxies: Proxy[] = [];
  /** Issues the certificates of the nodes. Null without HTTPS. */
  readonly #authority: Authority | null;
  /** Addresses at which instances reach the nodes of each cell. */
  readonly #peers: (readonly string[])[] = [];
  #bankUrl = '';
  /** Number of sets that `startSet` has started. */
  #sets = 0;

  constructor(options: ShopOptions) {
    this.#options = options;
    this.patroni = options.patroni;
    this.#authority = options.hasSmallPods === true ? new Authority(this.folder) : null;
    this.bank = new Bank(options.random);
    this.databases = new ShopDatabases(this.folder, options.postgres);
  }

  async start(): Promise<void> {
    this.#bankUrl = await this.bank.listen();
    this.useSet(await this.startSet(this.#options.cells));
    await this.patroni?.start(this.homeUrls, this.folder);
    for (const service of SERVICES) {
      for (let number = 1; number <= INSTANCES; number++) await this.addInstance(service, number);
    }
    // The first one fills the compile cache for the others.
    await this.instances[0]?.start();
    await Promise.all(this.instances.slice(1).map((instance) => instance.start()));
    // An instance that has failed to start tries again.
    const late = (): readonly ShopProcess[] => this.instances.filter((instance) => !isRunning(instance));
    await until(
      () => late().length === 0,
      () =>
        `the start of ${late()
          .map(({ report }) => report)
          .join(', ')}`,
    );
    await this.#fillStock();
  }

  get hasCells(): boolean {
    return this.cellUrls.length > 1;
  }

  /** HTTP addresses of the nodes of cell 0, or of the only cluster. */
  get homeUrls(): readonly string[] {
    return this.cellUrls[0] ?? [];
  }

  nodesOf(cell: number): readonly ShopProcess[] {
    return this.nodes.slice(cell * NODES, (cell + 1) * NODES);
  }

  /** Nodes and instances. */
  get processes(): readonly ShopProcess[] {
    return [...this.nodes, ...this.instances];
  }

  instancesOf(service: string): readonly ShopProcess[] {
    return this.instances.filter(({ name }) => name.startsWith(`${service}-`));
  }

  /** Adds an instance of the service in the file SERVICE.ts, which has not started yet. */
  async addInstance(service: string, number: number): Promise<ShopProcess> {
    const links: Proxy[] = [];
    const endpointOf = async (peer: string): Promise<string> => {
      if (this.#authority !== null) return `https://${peer}`;
      if (!this.#options.canCutOff) return `kvorum://${peer}`;
      const link = this.#proxy(peer);
      links.push(link);
      return `kvorum://${await link.listen()}`;
    };
    const endpoints = formatCells(await Promise.all(this.#peers.map((peers) => Promise.all(peers.map(endpointOf)))));
    const port = await freePort();
    const address = `127.0.0.1:${port}`;
    if (service === 'orders') this.orderUrls.push(`http://${address}`);
    const env = {
      KVORUM_ENDPOINTS: this.hasCells ? '' : endpoints,
      KVORUM_CELLS: this.hasCells ? endpoints : '',
      KVORUM_SECRET: this.secret,
      ...(this.#authority !== null && { KVORUM_CA_FILE: this.#authority.certFile }),
      // Halves the CPU time of a restart.
      NODE_COMPILE_CACHE: join(this.folder, 'compile-cache'),
      SHOP_BANK: this.#bankUrl,
      SHOP_DATABASE: await this.databases.create(service),
      SHOP_PORT: String(port),
    };
    const name = `${service}-${number}`;
    const file = join(import.meta.dirname, `${service}.ts`);
    const log = join(this.folder, `${name}.log`);
    const isThrottled = this.#options.hasSmallPods === true;
    const instance = new ShopProcess({ name, address, file, env, links, log, isThrottled });
    this.instances.push(instance);
    return instance;
  }

  /**
   * Sends an order until an instance has accepted it. A repetition has no effect. After two
   * minutes, the customer gives up, and `check` reports that. `first`: number of the instance that
   * gets the first request.
   */
  async order(order: Order, first = 0): Promise<void> {
    const deadline = performance.now() + this.#patienceMs;
    let answer = 'no answer';
    for (let attempt = first; ; attempt++) {
      const url = this.orderUrls[attempt % this.orderUrls.length] ?? '';
      try {
        const response = await fetch(`${url}/orders`, {
          method: 'POST',
          headers: { 'content-type': 'application/json', 'idempotency-key': order.id },
          body: JSON.stringify(order),
          signal: AbortSignal.timeout(5000),
        });
        if (response.ok) break;
        answer = `status ${response.status}, ${await response.text()}`;
        if (response.status < 500) throw new Error(`order ${order.id} was refused: ${answer}`);
      } catch (error) {
        // `fetch` reports a lost connection as a TypeError, and a time-out as a DOMException.
        if (!(error instanceof TypeError || error instanceof DOMException)) throw error;
      }
      if (performance.now() > deadline) return void this.#unanswered.set(order.id, answer);
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
    this.accepted.add(order.id);
  }

  /** `isFinal`: no customer orders any more. */
  async check(isFinal: boolean): Promise<CheckResult> {
    const result = await checkShop(this.databases, this.accepted, this.bank.bookings, { isFinal });
    const unanswered = Array.from(
      this.#unanswered,
      ([id, answer]) => `order ${id} was not accepted in ${this.#patienceMs / 1000} s: ${answer}`,
    );
    return { ...result, problems: [...unanswered, ...result.problems] };
  }

  /** Whether a customer has given up. */
  get hasUnanswered(): boolean {
    return this.#unanswered.size > 0;
  }

  /** State of each order: 'open', 'paid' or 'cancelled'. */
  async orderStates(): Promise<ReadonlyMap<string, string>> {
    const rows = await this.databases.query<{ id: string; state: string }>('orders', 'select id, state from orders');
    return new Map(rows.map(({ id, state }) => [id, state]));
  }

  /**
   * Waits until every order is paid or cancelled, and returns the last check. Gives up after
   * `timeoutMs` in which no order has ended: on a busy machine, many back-offs are long.
   */
  async settle(timeoutMs = this.#options.patienceMs ?? SETTLE_MS): Promise<CheckResult> {
    let deadline = performance.now() + timeoutMs;
    let open = Infinity;
    for (;;) {
      const result = await this.check(true);
      if (result.open < open) deadline = performance.now() + timeoutMs;
      open = Math.min(open, result.open);
      // The projection and the stock follow the last order with a short delay.
      if ((result.open === 0 && result.problems.length === 0) || performance.now() > deadline) return result;
      await new Promise((resolve) => setTimeout(resolve, 250));
    }
  }

  /** Replaces the stopped nodes of the only cluster by new ones, with the state of a snapshot. */
  async restore(snapshot: string): Promise<void> {
    const [first] = this.#peers[0]!;
    for (const [at, node] of this.nodes.entries()) {
      const directory = join(this.folder, node.name);
      rmSync(directory, { recursive: true });
      const own = ['--name', node.name, '--data-dir', directory, '--listen', first!];
      if (at === 0) await runKvorum('snapshot', 'restore', snapshot, ...own);
      const members = node.args.findIndex((word) => word === '--initial-cluster');
      node.args = node.args.toSpliced(members, 2, ...(at === 0 ? [] : ['--join', first!]));
      await node.start();
    }
  }

  async close({ keep = false }: { readonly keep?: boolean } = {}): Promise<void> {
    await Promise.all(this.instances.map((instance) => instance.stop()));
    await this.patroni?.stop();
    await Promise.all(this.nodes.map((node) => node.stop()));
    for (const proxy of this.#proxies) proxy.close();
    this.bank.close();
    await this.databases.close({ keep: keep || this.patroni !== null }); // Patroni's data is gone
    if (!keep) rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }

  get #patienceMs(): number {
    return Math.min(PATIENCE_MS, this.#options.patienceMs ?? PATIENCE_MS);
  }

  /** Starts a new cluster, or new cells, which the shop does not use yet. */
  async startSet(cells: number | null): Promise<NodeSet> {
    const secretFile = join(this.folder, 'secret');
    writeFileSync(secretFile, this.secret, { mode: 0o600 });
    const set: NodeSet = { prefix: this.#sets++ === 0 ? '' : `s${this.#sets}-`, nodes: [], urls: [], peers: [] };
    for (let cell = 0; cell < (cells ?? 1); cell++) {
      set.urls.push((await freeAddresses(NODES)).map((address) => `http://${address}`));
    }
    for (const cell of set.urls.keys()) await this.#addNodes(set, cell, secretFile);
    this.nodes.push(...set.nodes);
    await Promise.all(set.nodes.map((node) => node.start()));
    if (cells !== null) await runKvorum('cells', 'init', ...set.urls.map(String), '--timeout', '30s');
    return set;
  }

  /** Makes a set that of the shop. Returns the nodes of the set before, which still run. */
  useSet({ nodes, urls, peers }: NodeSet): readonly ShopProcess[] {
    this.cellUrls.splice(0, Infinity, ...urls);
    this.#peers.splice(0, Infinity, ...peers);
    return this.nodes.splice(0, this.nodes.length - nodes.length);
  }

  async #addNodes(set: NodeSet, cell: number, secretFile: string): Promise<void> {
    const hasCells = set.urls.length > 1;
    const nameOf = (at: number): string => `${set.prefix}${hasCells ? `c${cell}-` : ''}n${at + 1}`;
    const listened = await freeAddresses(NODES);
    // All nodes have the same list of addresses. So a proxy finds out which node has connected.
    const canCutOff = this.#options.canCutOff && process.platform === 'linux';
    const proxies = canCutOff ? listened.map((address) => this.#proxy(address)) : [];
    const peers = canCutOff ? await Promise.all(proxies.map((proxy) => proxy.listen())) : listened;
    const secure = this.#authority === null ? null : await freeAddresses(NODES);
    const members = peers.map((peer, at) => `${nameOf(at)}=${peer}`).join(',');
    for (const [at, url] of set.urls[cell]!.entries()) {
      const name = nameOf(at);
      const tls = this.#authority?.issue(name);
      const args = [
        'start',
        '--name',
        name,
        '--data-dir',
        join(this.folder, name),
        '--initial-cluster',
        members,
        '--listen',
        listened[at]!,
        ...(hasCells ? ['--cells', formatCells(set.urls)] : []),
        '--http',
        new URL(url).host,
        ...(tls === undefined ? [] : ['--https', secure![at]!, '--tls-cert', tls.certFile, '--tls-key', tls.keyFile]),
        '--secret-file',
        secretFile,
        '--output',
        'json',
        '--stop-on-stdin-end',
      ];
      const file = join(import.meta.dirname, '../../cmd/kvorum.ts');
      const links = proxies.map((proxy, to) => (to === at ? proxy : proxy.linkFrom(() => node.pid)));
      const node = new ShopProcess({ name, file, args, links, log: join(this.folder, `${name}.log`) });
      set.nodes.push(node);
    }
    set.peers.push(secure ?? peers);
  }

  #proxy(target: string): Proxy {
    const proxy = new Proxy(target);
    this.#proxies.push(proxy);
    return proxy;
  }

  async #fillStock(): Promise<void> {
    for (const [item, pieces] of Object.entries(this.#options.stock)) {
      await this.databases.query('inventory', 'insert into stock values ($1, $2, $2)', [item, pieces]);
    }
  }
}

async function freeAddresses(count: number): Promise<string[]> {
  const addresses: string[] = [];
  while (addresses.length < count) addresses.push(`127.0.0.1:${await freePort()}`);
  return addresses;
}

/** Ports that `freePort` has returned. Their processes may not have started yet. */
const reserved = new Set<number>();

/**
 * Returns a free port below those of outgoing connections, which could take the port of a process
 * while it is down.
 */
async function freePort(): Promise<number> {
  for (;;) {
    const port = 25_000 + Math.floor(Math.random() * 7000);
    if (reserved.has(port)) continue;
    reserved.add(port);
    const server = createServer();
    const isFree = await new Promise<boolean>((resolve) => {
      server.once('error', () => resolve(false));
      server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
    });
    if (isFree) return port;
  }
}
