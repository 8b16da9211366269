/** Serves etcd's API on a fake node, with handlers that a test gives, and calls it over HTTP/2. */
import http2 from 'node:http2';

import { onTestFinished } from 'vitest';

import type { GuestOptions } from '../../../src/api/api-gate.ts';
import { createEtcdServer } from '../../../src/etcd/etcd-server.ts';
import { isEtcdPath } from '../../../src/etcd/gateway/paths.ts';
import type { Handlers } from '../../../src/etcd/handler.ts';
import { METHODS, type MethodName } from '../../../src/etcd/methods.ts';
import type { ServerOptions } from '../../../src/etcd/serving/server-state.ts';
import type { ServeOptions } from '../../../src/http/options.ts';
import { FakeNode } from '../../support/http/fake-node.ts';
import { serve, type Served } from '../../support/http/wire.ts';

/** Handlers of every test, unless it has its own. */
const HANDLERS: Handlers = {
  Range: ({ key }, call) => ({ header: call.header(), kvs: [{ key }] }),
  Put: async ({ key, value }, { node, timeoutMs }) => ({
    header: { revision: (await node.put(key, value, { timeoutMs })).revision },
  }),
  Authenticate: () => ({ token: 'secret' }),
  async LeaseKeepAlive(requests, call) {
    for await (const { ID } of requests) if (!call.send({ ID })) await call.drained();
  },
};

export function guestOf(handlers: Handlers = {}, options: Partial<ServerOptions> = {}): GuestOptions {
  const services = [() => HANDLERS, () => handlers];
  return {
    hasPath: isEtcdPath,
    load: (gate) => Promise.resolve(createEtcdServer(gate, { electionTimeoutMs: 10, services, ...options })),
  };
}

export interface ServedEtcd extends Served {
  readonly session: http2.ClientHttp2Session;
  /** Opens a call. The test writes its bytes. */
  readonly open: (method: MethodName, headers?: http2.OutgoingHttpHeaders) => RawCall;
  readonly call: (method: MethodName, bytes: Buffer, headers?: http2.OutgoingHttpHeaders) => Promise<Outcome>;
  /** Resolves when the metrics have this line. */
  readonly untilMetric: (line: string) => Promise<void>;
  /** Resolves when no request, stream or byte is counted any more. */
  readonly untilIdle: () => Promise<void>;
}

export async function serveEtcd(
  handlers: Handlers = {},
  options: ServeOptions = {},
  node = new FakeNode(),
): Promise<ServedEtcd> {
  const served = await serve({ guest: guestOf(handlers), ...options }, node);
  const session = connect(served.server.url);
  const open: ServedEtcd['open'] = (method, headers) => new RawCall(session, method, headers);
  const untilMetric = async (line: string): Promise<void> => {
    while (!(await node.registry.metrics()).includes(`${line}\n`))
      await new Promise((resolve) => setTimeout(resolve, 2));
  };
  return {
    ...served,
    session,
    open,
    call: (method, bytes, headers) => open(method, headers).end(bytes),
    untilMetric,
    async untilIdle() {
      for (const name of ['inflight_requests', 'streams', 'inflight_body_bytes'])
        await untilMetric(`kvorum_http_${name} 0`);
    },
  };
}

export function connect(url: string, options: http2.SecureClientSessionOptions = {}): http2.ClientHttp2Session {
  // With a setting, the client does not look like that of Go.
  const session = http2.connect(url, { settings: { enablePush: false }, ...options });
  // Its calls report the end of the connection.
  session.on('error', () => undefined);
  onTestFinished(() => session.destroy());
  return session;
}

/** `status`: that of gRPC, or `reset` and the code of HTTP/2. */
export interface Outcome {
  readonly status: number | `reset ${number}`;
  readonly message: string;
}

export class RawCall {
  readonly stream: http2.ClientHttp2Stream;
  readonly outcome: Promise<Outcome>;
  receivedBytes = 0;

  constructor(session: http2.ClientHttp2Session, method: MethodName, headers: http2.OutgoingHttpHeaders = {}) {
    const path = `/${METHODS[method].service}/${method}`;
    const stream = session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      ...headers,
    });
    this.stream = stream;
    stream.on('data', (chunk: Buffer) => (this.receivedBytes += chunk.length));
    // `outcome` has the code of a reset.
    stream.on('error', () => undefined);
    this.outcome = new Promise((resolve) => {
      const read = ({ 'grpc-status': status, 'grpc-message': message = '' }: http2.IncomingHttpHeaders): void => {
        if (status !== undefined) resolve({ status: Number(status), message: String(message) });
      };
      stream.on('response', read).on('trailers', read);
      stream.on('close', () => resolve({ status: `reset ${stream.rstCode}`, message: '' }));
    });
  }

  end(bytes: Buffer = Buffer.alloc(0)): Promise<Outcome> {
    this.stream.end(bytes);
    return this.outcome;
  }
}
