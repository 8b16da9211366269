/** Creates the agents of `node:http`, which keep connections as long as the global `fetch` does. */
import type * as Http from 'node:http';
import type { Socket } from 'node:net';
import type * as Tls from 'node:tls';
import { builtin } from './builtin.ts';

/** Time for which an idle connection stays, unless the server says how long it keeps it. */
const IDLE_MS = 4000;
const MAX_IDLE_MS = 600_000;
const TCP_PROBE_AFTER_MS = 60_000;

const sharedAgents = new Map<typeof Http, Http.Agent>();

/**
 * Returns the agent that all clients share: a program may create a client for each request. It
 * stands in for `fetch`, so it ignores the global agent too, which may switch TLS checks off.
 */
export function sharedAgent(http: typeof Http): Http.Agent {
  if (!sharedAgents.has(http)) sharedAgents.set(http, agentOf(http, MAX_IDLE_MS, {}));
  return sharedAgents.get(http)!;
}

/** Returns an agent for one endpoint. Its idle connections do not outlast the client for long. */
export function createAgent(http: typeof Http, ca: string | undefined): Http.Agent {
  // The global agent has the proxy and the certificates of the process.
  const { options } = http.globalAgent as { readonly options?: Http.AgentOptions };
  return agentOf(http, IDLE_MS, { ...options, ...(ca !== undefined && { secureContext: contextOf(ca) }) });
}

/** The last context: loading the authorities of the process blocks for tens of milliseconds. */
let trusted: { readonly ca: string; readonly secureContext: Tls.SecureContext } | null = null;

function contextOf(ca: string): Tls.SecureContext {
  if (trusted?.ca !== ca) {
    const tls = builtin('node:tls')!;
    const usual = tls.getCACertificates?.('default') ?? tls.rootCertificates;
    // An intermediate authority needs no root.
    trusted = { ca, secureContext: tls.createSecureContext({ ca: [...usual, ca], allowPartialTrustChain: true }) };
  }
  return trusted.secureContext;
}

/** An idle connection stays as long as the header `Keep-Alive` permits, up to `maxIdleMs`. */
function agentOf(http: typeof Http, maxIdleMs: number, options: Http.AgentOptions): Http.Agent {
  class Agent extends http.Agent {
    override keepSocketAlive(socket: Socket): unknown {
      const isKept: unknown = super.keepSocketAlive(socket);
      // Node.js lowers the time-out if the answer has that header.
      if (socket.timeout === maxIdleMs) socket.setTimeout(IDLE_MS);
      return isKept;
    }
  }
  return new Agent({
    ...options,
    keepAlive: true,
    keepAliveMsecs: TCP_PROBE_AFTER_MS,
    timeout: maxIdleMs,
    // With a limit, waiters and watches would take the connections that renewals need.
    maxSockets: Infinity,
    maxTotalSockets: Infinity,
  });
}
