/**
 * ClientHost is the process of one client, with the costs of HTTPS: a request in flight needs a
 * connection of its own, a new connection needs a handshake at both ends, and an aborted request
 * closes its connection. A member spends the cost of a request even if its client has given up.
 */
import type { ClientEnvironment } from '../../../src/base/environment.ts';
import { Client, createContext } from '../../../src/client/client.ts';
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

export interface Server {
  readonly node: SimNode;
  readonly processor: Processor;
  /** CPU time of a request. */
  readonly requestMs: number;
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
    const transports = servers.map((server) => this.#connect(server));
    const context = createContext(transports, { environment: this.environment });
    if (!hasHedging) neverHedge(context);
    this.client = new Client(context, text);
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => void this.environment.after(delayMs, resolve));
  }

  #connect(server: Server): ClientTransport {
    const pool = { idle: 0 };
    return new Proxy(new SimTransport(server.node), {
      get: (target, name) => {
        const member: unknown = Reflect.get(target, name, target);
        if (typeof member !== 'function' || name === 'close') return member;
        return (...args: unknown[]) =>
          this.#request(server, pool, args.at(-1) as Attempt, () => Reflect.apply(member, target, args) as unknown);
      },
    });
  }

  async #request(server: Server, pool: { idle: number }, { signal }: Attempt, send: () => unknown): Promise<unknown> {
    const handshakeMs = pool.idle > 0 ? 0 : HANDSHAKE_MS;
    if (pool.idle > 0) pool.idle--;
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
      if (!isStream(value)) pool.idle++;
      return value;
    } catch (error) {
      if (signal.aborted) void answer.then((late) => isStream(late) && late.close(), ignore);
      else if (server.node.alive) pool.idle++;
      throw error;
    } finally {
      this.#connections--;
      signal.removeEventListener('abort', onAbort);
    }
  }
}

/** A call that may take endlessly long is never late, so it gets no second attempt. */
function neverHedge({ caller }: ClientContext): void {
  const run = caller.run.bind(caller);
  caller.run = (kind, options, send) => run(kind, { ...options, extraMs: Infinity, overdueMs: undefined }, send);
}

function isStream(value: unknown): value is Stream<unknown> {
  return typeof value === 'object' && value !== null && 'next' in value && 'close' in value;
}

/** The caller has the error of the abort. */
function ignore(): void {}
