/**
 * Opens `kvorum://HOST:PEERPORT` endpoints, the fast way for services. All calls to a node share
 * one connection over the transport of the nodes: encrypted, authenticated by the cluster secret or
 * an access token, and with all requests of a turn in one frame. Not for browsers; loaded with the
 * first such endpoint.
 */
import { createDialer, type Dialer } from '../../node/remote/dialer.ts';
import { RemoteNode } from '../../node/remote/remote-node.ts';
import type { Requester } from '../../node/remote/requester.ts';
import { endWithError, SPAN_KIND, traceparentOf, type Tracer } from '../../base/tracing.ts';
import type { Attempt, ClientTransport, ClusterInfo } from '../transport/api.ts';
import { forwardingTransport } from '../transport/forwarding-transport.ts';
import { NodeTransport } from '../transport/node-transport.ts';

export interface StreamOptions {
  /** Secret of the cluster, or a function that returns it for each connection. */
  readonly secret?: string | (() => string) | undefined;
  /** Access token, for a client without the secret. */
  readonly token?: string | null | (() => string | null) | undefined;
  /** Name of this client in the logs of nodes. Default `client`. */
  readonly name?: string | undefined;
  /** Default: no spans. */
  readonly tracer?: Tracer | undefined;
  /** Clock of the client. */
  readonly now: () => number;
}

/** Opens transports to addresses (HOST:PORT). They share a key, and a connection for each node. */
export interface Streams {
  open(address: string): ClientTransport;
  /** Closes all open transports too. */
  close(): Promise<void>;
}

export async function openStreams(options: StreamOptions): Promise<Streams> {
  const dialer = await createDialer(options);
  return {
    open: (address) => {
      const transport = new StreamTransport(dialer, address);
      return options.tracer === undefined ? transport : traced(transport, options.tracer);
    },
    close: () => dialer.close(),
  };
}

/** Id of the only Raft group of a cluster. */
const GROUP = 1;

/** Gives each call a span. */
function traced(transport: StreamTransport, tracer: Tracer): ClientTransport {
  const { endpoint } = transport;
  return forwardingTransport({
    endpoint,
    close: () => transport.close(),
    servedBy: () => transport.servedBy,
    call: async (name, forward) => {
      const attributes = { 'server.address': endpoint };
      const span = tracer.startSpan(`kvorum ${name}`, { kind: SPAN_KIND.client, attributes });
      try {
        const answer = await transport.inTrace(traceparentOf(span), () => forward(transport));
        span.end();
        return answer;
      } catch (error) {
        endWithError(span, error);
        throw error;
      }
    },
  });
}

class StreamTransport extends NodeTransport<RemoteNode> {
  readonly endpoint: string;
  readonly #dialer: Dialer;
  readonly #address: string;
  #requester: Requester | null = null;
  #node: RemoteNode | null = null;
  #servedBy: string | null = null;
  /** Trace of the call that is being made. */
  #traceparent: string | null = null;

  constructor(dialer: Dialer, address: string) {
    super();
    this.endpoint = `kvorum://${address}`;
    this.#dialer = dialer;
    this.#address = address;
  }

  get servedBy(): string | null {
    return this.#servedBy;
  }

  protected get node(): RemoteNode | null {
    const requester = this.#dialer.linked(this.#address);
    if (requester === null || requester === this.#requester) return requester === null ? null : this.#node;
    this.#requester = requester;
    this.#servedBy = this.#dialer.nameOf(this.#address);
    this.#node = new RemoteNode(requester);
    return this.#node;
  }

  protected async reach(): Promise<RemoteNode> {
    const requester = await this.#dialer.link(this.#address);
    // The connection may be lost again: then calls on it are rejected as unsent.
    return this.node ?? new RemoteNode(requester);
  }

  /** `call` must make one call of this transport, before it returns. */
  inTrace<T>(traceparent: string, call: () => Promise<T>): Promise<T> {
    this.#traceparent = traceparent;
    try {
      return call();
    } finally {
      this.#traceparent = null;
    }
  }

  protected override on<T>(attempt: Attempt, action: (node: RemoteNode) => Promise<T>): Promise<T> {
    attempt.inflow = this.#dialer.inflowOf(this.#address);
    const traceparent = this.#traceparent;
    if (traceparent === null) return super.on(attempt, action);
    return super.on(attempt, (node) => node.inTrace(traceparent, () => action(node)));
  }

  protected groupOf(): number {
    return GROUP;
  }

  cluster(attempt: Attempt): Promise<ClusterInfo> {
    return this.on(attempt, (node) => node.clusterInfo({ timeoutMs: attempt.timeoutMs, wantsClock: true }));
  }

  /** Can be repeated. */
  close(): Promise<void> {
    this.#dialer.forget(this.#address);
    return Promise.resolve();
  }
}
