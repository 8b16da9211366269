/**
 * FakeNode is a server for the CLI that records requests, and fails on demand. The real routes
 * answer for keys. Cluster and members are fixed answers.
 */
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';

import { startHttp, type HttpServer } from '../../src/http/server.ts';
import { FakeNode as KeyNode } from '../support/http/fake-node.ts';
import { NODE_HEADERS } from '../support/node-headers.ts';

export interface Seen {
  readonly method: string;
  /** Path as it was sent. */
  readonly path: string;
  readonly query: URLSearchParams;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
}

export interface FakeMember {
  readonly id: string;
  readonly name: string;
  role: 'voter' | 'learner' | 'agent';
  readonly address: string;
  readonly http: string | null;
  readonly https?: string;
  readonly sickness?: string;
  readonly isSpare?: true;
  readonly isGone?: true;
  health: 'alive' | 'suspect' | 'unreachable';
  matchIndex: number | null;
}

export type Failure = (request: Seen, response: http.ServerResponse) => boolean;

export class FakeNode {
  readonly seen: Seen[] = [];
  /** Node behind the routes of keys. */
  readonly kv = new KeyNode();
  name = 'n1';
  leader: string | null = 'n1';
  term = 3;
  /** Answers instead of the node if it returns true. */
  failure: Failure = () => false;
  members: FakeMember[] = [];
  readonly #server: http.Server;
  #kvServer: Promise<HttpServer> | null = null;

  private constructor() {
    this.#server = http.createServer((request, response) => {
      const chunks: Buffer[] = [];
      request.on('data', (chunk: Buffer) => chunks.push(chunk));
      request.on('end', () => {
        const [path = '', search = ''] = (request.url ?? '').split('?');
        const { method = '', headers } = request;
        const seen = { method, path, query: new URLSearchParams(search), headers, body: Buffer.concat(chunks) };
        this.seen.push(seen);
        response.setHeaders(new Headers(NODE_HEADERS));
        if (!this.failure(seen, response)) this.#answer(seen, response);
      });
    });
  }

  static async start(): Promise<FakeNode> {
    const node = new FakeNode();
    node.#server.listen(0, '127.0.0.1');
    await once(node.#server, 'listening');
    const common = { role: 'voter', matchIndex: null } as const;
    node.members = [
      { ...common, id: '101', name: 'n1', address: '10.0.0.1:7201', http: node.url, health: 'alive' },
      { ...common, id: '102', name: 'n2', address: '10.0.0.2:7201', http: 'http://127.0.0.1:1', health: 'unreachable' },
    ];
    return node;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections();
    this.#server.close();
    await once(this.#server, 'close');
    await (await this.#kvServer)?.close({ drainTimeoutMs: 0 });
  }

  async keys(): Promise<string[]> {
    return (await this.kv.list()).entries.map(({ key }) => Buffer.from(key, 'latin1').toString());
  }

  async value(key: string): Promise<Buffer> {
    return Buffer.from((await this.kv.get(key)).entry!.value);
  }

  #answer(request: Seen, response: http.ServerResponse): void {
    const { path } = request;
    if (path === '/readyz') return json(response, this.leader === null ? 503 : 200, {});
    if (path === '/v1/cluster') return json(response, 200, this.#cluster());
    if (path === '/v1/cluster/tokens') return json(response, 201, { token: 'kvt1.abc', expiresMs: 1_800_000_000_000 });
    if (path.startsWith('/v1/cluster/members')) return this.#changeMembers(request, response);
    if (!/^\/v1\/kv(?:\/|$)/u.test(path)) return problem(response, 404, 'ERR_NOT_FOUND');
    void this.#forward(request.body, response);
  }

  async #forward(body: Buffer, response: http.ServerResponse): Promise<void> {
    const { url } = await (this.#kvServer ??= startHttp(this.kv, { port: 0, maxEventLoopDelayMs: 60_000 }));
    const { method, url: path, headers } = response.req;
    http
      .request(url, { method, path, headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode!, answer.headers)),
      )
      .on('error', (error) => response.destroy(error))
      .end(body);
  }

  #cluster(): object {
    const { name, leader, term } = this;
    const members = this.members.map(({ address, ...member }) => ({
      ...member,
      peerId: member.name,
      addresses: [address],
      pid: 1,
      appliedIndex: 7,
    }));
    return { clusterId: 'c1', name, leader, term, revision: 1, members };
  }

  #changeMembers({ method, path, body }: Seen, response: http.ServerResponse): void {
    const [id = '', what] = path.slice('/v1/cluster/members/'.length).split('/').map(decodeURIComponent);
    const given = (body.length === 0 ? {} : JSON.parse(body.toString())) as {
      name?: string;
      address?: string;
      by?: string;
    };
    const find = (wanted: string | undefined): FakeMember | undefined =>
      this.members.find((member) => member.id === wanted || member.name === wanted);
    const old = find(id);
    if (method === 'DELETE') {
      this.members = this.members.filter((member) => member !== old);
      return json(response, 200, { removed: old !== undefined });
    }
    if (what === undefined) {
      const { name = '', address = '' } = given;
      const added = {
        id: '103',
        name,
        address,
        role: 'learner',
        http: null,
        health: 'suspect',
        matchIndex: 5,
      } as const;
      this.members.push({ ...added });
      return json(response, 201, { id: added.id, name, role: added.role });
    }
    const changed = what === 'replace' ? find(given.by) : old;
    if (old === undefined || changed === undefined) return problem(response, 404, 'ERR_NOT_FOUND');
    if (what === 'replace') this.members = this.members.filter((member) => member !== old);
    changed.role = what === 'demote' ? 'learner' : 'voter';
    json(response, 200, { id: changed.id, name: changed.name, role: changed.role });
  }
}

/** Answers as a proxy does: with a page, and without the headers of a node. */
export function proxyPage(response: http.ServerResponse, status: number, page: string): void {
  for (const name of Object.keys(NODE_HEADERS)) response.removeHeader(name);
  response.writeHead(status, { 'content-type': 'text/html' }).end(page);
}

export function json(response: http.ServerResponse, status: number, body: unknown): void {
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
}

export function problem(response: http.ServerResponse, status: number, code: string, more: object = {}): void {
  const outcome = code === 'ERR_TIMEOUT' ? 'unknown' : 'none';
  const body = { type: 'about:blank', title: code, status, detail: `detail of ${code}`, code, outcome, ...more };
  response.writeHead(status, { 'content-type': 'application/problem+json' }).end(JSON.stringify(body));
}
