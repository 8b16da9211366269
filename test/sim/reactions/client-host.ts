/**
 * ClientHost is the process of one client, with the costs of HTTPS: a request in flight needs a
 * connection of its own, a new connection needs a handshake at both ends, and an aborted request
 * closes its connection. A member spends the cost of a request even if its client has given up.
 */
import type { ClientEnvironment } from '../../../src/base/environment.ts';
import { Client } from '../../../src/client/client.ts';
import { createContext } from '../../../src/client/create-context.ts';
import type { ClientContext } from '../../../src/client/client-context.ts';
import { text } from '../../../src/client/codec.ts';
import type { Attempt, ClientTransport, Stream } from '../../../src/client/transport/api.ts';
import type { Random } from '../../../src/testing/random.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import type { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { Processor } from './processor.ts';

/** CPU time of a client to send a request, and again to read its answer. */
const CLIENT_REQUEST_MS = 0.15;
/** CPU time of a TLS handshake, at each end. */
const HANDSHAKE_MS = 4;
/** Time within which a call must leave a member that hangs. */
const LATE_MS = 250;

export interface Server {
  readonly node: SimNode;
  readonly processor: Processor;
  /** CPU time of a request. */
  readonly requestMs: number;
}

/** The connections of a client to a member. */
interface Link {
  readonly server: Server;
  /** Number of open connections without a request. */
  idle: number;
}

export class ClientHost {
  readonly client: Client;
  readonly processor: Processor;
  readonly environment: ClientEnvironment;
  /** Requests that have reached a member. A refused connection costs no member anything. */
  requests = 0;
  /** Most connections that short calls have had at once. A stream's connection is not counted. */
  mostConnections = 0;
  #connections = 0;
  #lastLink: Link | null = null;

  constructor(time: VirtualTime, random: Random, servers: readonly Server[], hasHedging: boolean) {
    this.processor = new Processor(time);
    this.environment = {
      now: () => time.now,
      random: () => random.float(),
      after: (delayMs, task) => {
        let isCancelled = false;
        const cancel = time.schedule(delayMs, () => this.processor.run(0, () => isCancelled || task()));
        return () => {
          isCancelled = true;
          cancel();
        };
      },
    };
    const links = servers.map((server) => ({ server, idle: 0 }));
    const transports = links.map((link) => this.#connect(link));
    const context = createContext(transports, { environment: this.environment });
    if (!hasHedging) this.#neverHedge(context, links);
    this.client = new Client(context, text);
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => void this.environment.after(delayMs, resolve));
  }

  /**
   * Gives no call a second attempt, but pays for the one that no client can avoid. At its first
   * late call, a client has seen the same whether its member hangs or all members starve, and in
   * the first case it must ask another member. So the next member gets one request, without effect.
   */
  #neverHedge({ caller }: ClientContext, links: readonly Link[]): void {
    const run = caller.run.bind(caller);
    let hasPaid = false;
    const pay = (): void => {
      if (hasPaid) return;
      hasPaid = true;
      const next = links[(links.findIndex((link) => link === this.#lastLink) + 1) % links.length]!;
      void this.#request(next, new AbortController(), ignore);
    };
    caller.run = (kind, options, send) => {
      const cancel = options.once === false ? ignore : this.environment.after(LATE_MS + (options.extraMs ?? 0), pay);
      // A call that may take endlessly long is never late.
      return run(kind, { ...options, extraMs: Infinity, overdueMs: undefined }, send).finally(cancel);
    };
  }

  #connect(link: Link): ClientTransport {
    return new Proxy(new SimTransport(link.server.node), {
      get: (target, name) => {
        const member: unknown = Reflect.get(target, name, target);
        if (typeof member !== 'function' || name === 'close') return member;
        return (...args: unknown[]) =>
          this.#request(link, args.at(-1) as Attempt, () => Reflect.apply(member, target, args) as unknown);
      },
    });
  }

  async #request(link: Link, { signal }: Pick<Attempt, 'signal'>, send: () => unknown): Promise<unknown> {
    const { server } = link;
    this.#lastLink = link;
    const handshakeMs = link.idle > 0 ? 0 : HANDSHAKE_MS;
    if (link.idle > 0) link.idle--;
    if (server.node.alive) this.requests++;
    this.mostConnections = Math.max(this.mostConnections, ++this.#connections);
    const aborted = Promise.withResolvers<never>();
    const onAbort = (): void => aborted.reject(signal.reason);
    signal.addEventListener('abort', onAbort, { once: true });
    const exchange = async (): Promise<unknown> => {
      await this.processor.spend(CLIENT_REQUEST_MS + handshakeMs);
      if (server.node.alive) await server.processor.spend(server.requestMs + handshakeMs);
      try {
        return await send();
      } finally {
        await this.processor.spend(CLIENT_REQUEST_MS);
      }
    };
    const answer = exchange();
    try {
      const value = await Promise.race([answer, aborted.promise]);
      // A stream keeps its connection.
      if (!isStream(value)) link.idle++;
      return value;
    } catch (error) {
      if (signal.aborted) void answer.then((late) => isStream(late) && late.close(), ignore);
      else if (server.node.alive) link.idle++;
      throw error;
    } finally {
      this.#connections--;
      signal.removeEventListener('abort', onAbort);
    }
  }
}

function isStream(value: unknown): value is Stream<unknown> {
  return typeof value === 'object' && value !== null && 'next' in value && 'close' in value;
}

/** Stands for a result that nobody needs, such as the late error of an aborted request. */
function ignore(): void {}
