/**
 * Thread of the proxy, so that neither a busy lab nor its garbage collector delays the traffic
 * between nodes. There is one listener in front of each node. The dialer of each connection is
 * looked up in /proc, so that each directed link can be handled separately.
 */
import net, { type Server, type Socket } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { parentPort, workerData } from 'node:worker_threads';

import { Random } from '../../testing/random.ts';
import type { LinkShape } from '../types.ts';
import { relay, type Pipe } from './pipe.ts';
import { ownerOf } from './socket-owner.ts';

export interface ProxyPorts {
  /** Port of the proxy in front of a node. */
  readonly proxyPort: number;
  /** Port of the node itself. */
  readonly nodePort: number;
}

export interface ProxyData {
  readonly ports: readonly ProxyPorts[];
  readonly seed: number;
}

export type ProxyOrder =
  | { readonly do: 'block' | 'unblock'; readonly from: number; readonly to: number }
  | { readonly do: 'shape'; readonly from: number; readonly to: number; readonly shape: LinkShape | null }
  | { readonly do: 'heal' }
  | { readonly do: 'process'; readonly node: number; readonly pid: number | null };

export interface ProxyAnswer {
  readonly order: number;
  readonly error: string | null;
}

/**
 * Maximum number of connections that wait for a cut to heal. Dialers give up after seconds, so most
 * of a larger number would be dead.
 */
const MAX_HELD = 200;

const LISTEN_RETRY_MS = 10;
const LISTEN_TIMEOUT_MS = 10_000;

interface Connection {
  readonly dialer: number;
  readonly listener: number;
  /** From the dialer to the listener, and back. */
  readonly pipes: readonly [Pipe, Pipe];
}

interface Held {
  readonly dialer: number;
  readonly listener: number;
  readonly socket: Socket;
}

class Proxy {
  readonly #ports: readonly ProxyPorts[];
  readonly #chance: Random;
  readonly #pids: (number | null)[];
  readonly #servers: (Server | null)[];
  readonly #blocks = new Set<string>();
  readonly #shapes = new Map<string, LinkShape>();
  readonly #connections = new Set<Connection>();
  #held: Held[] = [];

  constructor({ ports, seed }: ProxyData) {
    this.#ports = ports;
    this.#chance = new Random(seed);
    this.#pids = ports.map(() => null);
    this.#servers = ports.map(() => null);
  }

  async obey(order: ProxyOrder): Promise<void> {
    switch (order.do) {
      case 'block':
        this.#blocks.add(`${order.from}>${order.to}`);
        break;
      case 'unblock':
        this.#blocks.delete(`${order.from}>${order.to}`);
        break;
      case 'shape':
        if (order.shape === null) this.#shapes.delete(`${order.from}>${order.to}`);
        else this.#shapes.set(`${order.from}>${order.to}`, order.shape);
        break;
      case 'heal':
        this.#blocks.clear();
        this.#shapes.clear();
        break;
      case 'process':
        this.#pids[order.node] = order.pid;
        break;
    }
    for (const connection of this.#connections) this.#treat(connection);
    this.#letGo();
    await Promise.all(this.#ports.map(async (_, node) => await this.#listen(node)));
  }

  /**
   * If the node is down, its port must refuse connections, as on a real network: peers use that as
   * a hint. Across a cut not even a refusal arrives, so the port stays open and its connections
   * hang.
   */
  async #listen(node: number): Promise<void> {
    const wanted = this.#pids[node] !== null || this.#ports.some((_, other) => this.#isCut(node, other));
    const server = this.#servers[node] ?? null;
    if (wanted === (server !== null)) return;
    if (server !== null) {
      this.#servers[node] = null;
      server.close();
      return;
    }
    const opened = net.createServer({ allowHalfOpen: true, pauseOnConnect: true, noDelay: true }, (socket) => {
      this.#accept(node, socket);
    });
    this.#servers[node] = opened;
    const deadline = performance.now() + LISTEN_TIMEOUT_MS;
    for (;;) {
      const error = await listenOn(opened, this.#ports[node]?.proxyPort ?? 0);
      if (error === null) return;
      // A child process that is being started has a copy of the closed listener until it executes
      // its program.
      if (error.code !== 'EADDRINUSE' || performance.now() > deadline) throw error;
      await delay(LISTEN_RETRY_MS);
    }
  }

  #accept(listener: number, socket: Socket): void {
    socket.on('error', () => undefined);
    const dialer = this.#dialerOf(listener, socket);
    if (dialer < 0) {
      socket.resetAndDestroy();
      return;
    }
    if (!this.#isCut(dialer, listener)) {
      this.#join(dialer, listener, socket);
      return;
    }
    this.#held.push({ dialer, listener, socket });
    if (this.#held.length > MAX_HELD) this.#held.shift()?.socket.resetAndDestroy();
  }

  /** Connections whose link works again continue, unless their dialer has given up. */
  #letGo(): void {
    const free = this.#held.filter(({ dialer, listener }) => !this.#isCut(dialer, listener));
    if (free.length === 0) return;
    this.#held = this.#held.filter(({ dialer, listener }) => this.#isCut(dialer, listener));
    for (const { dialer, listener, socket } of free) {
      if (this.#dialerOf(listener, socket) === dialer) this.#join(dialer, listener, socket);
      else socket.resetAndDestroy();
    }
  }

  #join(dialer: number, listener: number, socket: Socket): void {
    relay(socket, this.#ports[listener]?.nodePort ?? 0, this.#chance, (pipes) => {
      const connection: Connection = { dialer, listener, pipes };
      this.#connections.add(connection);
      this.#treat(connection);
      return () => this.#connections.delete(connection);
    });
  }

  #treat({ dialer, listener, pipes }: Connection): void {
    const [there, back] = [`${dialer}>${listener}`, `${listener}>${dialer}`];
    pipes[0].set(this.#blocks.has(there), this.#shapes.get(there) ?? null);
    pipes[1].set(this.#blocks.has(back), this.#shapes.get(back) ?? null);
  }

  /** A handshake needs both directions. */
  #isCut(a: number, b: number): boolean {
    return this.#blocks.has(`${a}>${b}`) || this.#blocks.has(`${b}>${a}`);
  }

  #dialerOf(listener: number, socket: Socket): number {
    // Without /proc the dialer is unknown. The link of a node to itself has no faults.
    if (process.platform !== 'linux') return listener;
    return ownerOf(socket.remotePort ?? 0, this.#ports[listener]?.proxyPort ?? 0, this.#pids);
  }
}

/** null if the server listens. */
function listenOn(server: Server, port: number): Promise<NodeJS.ErrnoException | null> {
  return new Promise((resolve) => {
    const failed = (error: NodeJS.ErrnoException): void => resolve(error);
    server.once('error', failed);
    server.listen({ host: '127.0.0.1', port, exclusive: true }, () => {
      server.off('error', failed);
      resolve(null);
    });
  });
}

const proxy = new Proxy(workerData as ProxyData);
let turn = Promise.resolve();
parentPort?.on('message', ({ order, number }: { order: ProxyOrder; number: number }) => {
  turn = turn.then(async () => {
    let error: string | null = null;
    try {
      await proxy.obey(order);
    } catch (thrown) {
      error = thrown instanceof Error ? thrown.message : String(thrown);
    }
    const answer: ProxyAnswer = { order: number, error };
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a thread, not a window
    parentPort?.postMessage(answer);
  });
});
