/**
 * Measures the cost of an access policy: two nodes in one process, each a cluster of one, get the
 * same load in turns of a few milliseconds. One of them has an enforced policy, and its clients
 * send an access token.
 *
 * Two processes with the same work may differ by a tenth for as long as they run, because their
 * code was compiled at other moments. Nodes in one process share their code. The figure of a node
 * is the lowest tenth of its turns, because other processes can only make a turn longer. Garbage
 * collection affects only some turns, and is not part of the figures.
 */
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { AccessNodesOptions } from './access-nodes.ts';
import { askBytes } from './cluster.ts';
import { HttpConnection, requestBytes } from './http-connection.ts';
import { freeAddresses, until, type ProcessSandbox } from './process-sandbox.ts';
import type { Program } from './program.ts';

const PROGRAM = join(import.meta.dirname, 'access-nodes.ts');
const START_TIMEOUT_MS = 60_000;
const KEYS_PER_CLIENT = 10;
const VALUE_BYTES = 256;
/** Requests of each client before the other node has its turn. */
const TURN_REQUESTS = 4;
const QUANTILE = 0.1;
/** As many rules as a cluster with ten services may have. */
const POLICY = {
  enforce: true,
  principals: {
    ...Object.fromEntries(Array.from({ length: 10 }, (_, i) => [`service${i}`, { write: [`service${i}/`] }])),
    orders: { read: ['settings/', 'stock/'], write: ['invoices/', 'orders/'] },
    anonymous: { roles: ['admin'] },
  },
};

export type AccessFigures = Readonly<Record<'getUs' | 'getMs' | 'putUs' | 'putMs', number>>;

interface MeasuredNode {
  /** Process of the node. */
  readonly pid: number;
  readonly address: string;
  readonly token: string | null;
}

export interface AccessOptions {
  readonly clients: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly rounds: number;
}

/** Yields the figures of each round, with the policy and without it. */
export async function* measureAccess(
  sandbox: ProcessSandbox,
  options: AccessOptions,
): AsyncGenerator<{ readonly policy: AccessFigures; readonly none: AccessFigures }> {
  for (let round = 1; round <= options.rounds; round++) yield await measureRound(sandbox, round, options);
}

async function measureRound(
  sandbox: ProcessSandbox,
  round: number,
  options: AccessOptions,
): Promise<{ readonly policy: AccessFigures; readonly none: AccessFigures }> {
  const { server, addresses } = await startNodes(sandbox, `access-${round}`);
  // The first and the second node get the policy in turn.
  const [restricted = '', open = ''] = round % 2 === 0 ? addresses : addresses.toReversed();
  const token = await restrict(restricted);
  const { pid } = server;
  const [policy, none] = await measureBoth(
    { pid, address: restricted, token },
    { pid, address: open, token: null },
    options,
  );
  await server.kill();
  return { policy, none };
}

/** Measures two nodes in short turns. */
async function measureBoth(
  first: MeasuredNode,
  second: MeasuredNode,
  { clients, seconds, warmupSeconds }: AccessOptions,
): Promise<readonly [AccessFigures, AccessFigures]> {
  const load = (node: MeasuredNode) => ({
    put: new Load(node, 'PUT', clients),
    get: new Load(node, 'GET', clients),
  });
  const loads = [load(first), load(second)] as const;
  // The time counts for each node.
  const measure = async (op: 'get' | 'put', forSeconds: number): Promise<void> => {
    const end = performance.now() + 2 * forSeconds * 1000;
    for (let turn = 0; performance.now() < end; turn++) {
      const order = turn % 2 === 0 ? loads : loads.toReversed();
      for (const one of order) await one[op].run(TURN_REQUESTS);
    }
  };
  // All keys exist before the first read.
  for (const { put } of loads) await put.run(KEYS_PER_CLIENT);
  await measure('put', warmupSeconds);
  await measure('get', warmupSeconds);
  for (const { get, put } of loads) for (const one of [get, put]) one.reset();
  await measure('get', seconds);
  await measure('put', seconds);
  for (const { get, put } of loads) for (const one of [get, put]) one.close();
  const figures = ({ get, put }: (typeof loads)[0]): AccessFigures => {
    return { getUs: get.cpuUs, getMs: get.latencyMs, putUs: put.cpuUs, putMs: put.latencyMs };
  };
  return [figures(loads[0]), figures(loads[1])];
}

/** Applies the policy, and returns a token of a service. */
async function restrict(address: string): Promise<string> {
  await send(address, 'PUT', '/v1/access', POLICY);
  const { token } = (await send(address, 'POST', '/v1/access/tokens', { name: 'orders' })) as { token: string };
  return token;
}

/** Starts both nodes. Resolves with the addresses of their HTTP APIs. */
async function startNodes(
  sandbox: ProcessSandbox,
  name: string,
): Promise<{ readonly server: Program; readonly addresses: readonly string[] }> {
  const folder = join(sandbox.folder, name);
  mkdirSync(folder);
  const [listen1 = '', http1 = '', listen2 = '', http2 = ''] = await freeAddresses(4);
  const nodes = [
    { listen: listen1, http: http1 },
    { listen: listen2, http: http2 },
  ];
  const options: AccessNodesOptions = { folder, nodes };
  const server = sandbox.start(process.execPath, [PROGRAM, JSON.stringify(options)]);
  for (const { http } of nodes) {
    await until(`${name} is ready`, START_TIMEOUT_MS, async () => {
      if (!server.alive) throw new Error(`${name} has ended: ${server.logTail()}`);
      return await askBytes(`http://${http}/readyz`);
    });
  }
  return { server, addresses: nodes.map(({ http }) => http) };
}

async function send(address: string, method: string, path: string, body: object): Promise<unknown> {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`http://${address}${path}`, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
  return await response.json();
}

/** Clients of one node, with one request in flight each. */
class Load {
  readonly #pid: number;
  readonly #clients: readonly { readonly connection: HttpConnection; readonly requests: readonly Buffer[] }[];
  /** Position of the next request of each client. */
  #next = 0;
  /** CPU time and latency of a request, for each turn. */
  #cpuUs: number[] = [];
  #latencyMs: number[] = [];

  constructor({ pid, address, token }: MeasuredNode, method: 'GET' | 'PUT', clients: number) {
    this.#pid = pid;
    const value = method === 'PUT' ? randomBytes(VALUE_BYTES) : undefined;
    this.#clients = Array.from({ length: clients }, (_, client) => ({
      connection: new HttpConnection(address),
      requests: Array.from({ length: KEYS_PER_CLIENT }, (__, key) =>
        requestBytes(method, `/v1/kv/orders/${client}/${key}`, address, value, token ?? undefined),
      ),
    }));
  }

  /** CPU time of the main thread of the node, for each request. */
  get cpuUs(): number {
    return lowestTenth(this.#cpuUs);
  }

  get latencyMs(): number {
    return lowestTenth(this.#latencyMs);
  }

  reset(): void {
    this.#cpuUs = [];
    this.#latencyMs = [];
  }

  /** Has each client send `count` requests, one after the other. */
  async run(count: number): Promise<void> {
    const first = this.#next;
    this.#next += count;
    let waitedMs = 0;
    const before = mainThreadNs(this.#pid);
    await Promise.all(
      this.#clients.map(async ({ connection, requests }) => {
        for (let i = first; i < first + count; i++) {
          const began = performance.now();
          await answerOf(connection, requests[i % requests.length]!);
          waitedMs += performance.now() - began;
        }
      }),
    );
    const total = count * this.#clients.length;
    this.#cpuUs.push((mainThreadNs(this.#pid) - before) / total / 1000);
    this.#latencyMs.push(waitedMs / total);
  }

  close(): void {
    for (const { connection } of this.#clients) connection.close();
  }
}

function lowestTenth(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length * QUANTILE)] ?? 0;
}

function mainThreadNs(pid: number): number {
  return Number(readFileSync(`/proc/${pid}/schedstat`, 'utf8').split(' ')[0]);
}

function answerOf(connection: HttpConnection, request: Buffer): Promise<void> {
  return new Promise((resolve, reject) => {
    connection.send(request, {
      done: ({ status, body }) =>
        status === 200 ? resolve() : reject(new Error(`HTTP ${status}: ${body.toString()}`)),
      failed: reject,
    });
  });
}
